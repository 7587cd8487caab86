/*
 * Has PostgreSQL announce a few more settings to its clients, as it does TimeZone.
 *
 * PgBouncer gives a setting back to the client that made it, and to no other, if PostgreSQL says
 * when it changes (the protocol's ParameterStatus). Version 17 says so of too few; 18 adds
 * search_path. What is named here stands in track_extra_parameters (config/pgbouncer) too.
 */
#include "postgres.h"

#include "fmgr.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

PG_MODULE_MAGIC;

/* The other files of this library. */
extern void protect_commits(void);
extern void silence_probes(void);

/* What drivers and frameworks set for a connection. */
static const char *const announced[] = {
	"client_min_messages",
	"default_transaction_isolation",
	"idle_in_transaction_session_timeout",
	"jit",
	"lock_timeout",
	"search_path",
	"statement_timeout",
};

void
_PG_init(void)
{
	for (size_t i = 0; i < lengthof(announced); i++)
		find_option(announced[i], false, false, FATAL)->flags |= GUC_REPORT;
	protect_commits();
	silence_probes();
}
