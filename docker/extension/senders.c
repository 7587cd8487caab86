/*
 * Only a standby's acknowledgement ends the wait of a commit.
 *
 * PostgreSQL takes any WAL sender whose name is in synchronous_standby_names, and Patroni writes
 * "*" there when it has no candidate. A logical consumer or a base backup would then count as the
 * second copy. Their processes get an empty list of their own, which no reload replaces.
 */
#include "announce.h"

#include "libpq/auth.h"
#include "replication/walsender.h"

static ClientAuthentication_hook_type next_login;

/* PostgreSQL and Patroni both compare these names without regard to case. */
static bool
is_node_name(const char *name)
{
	return name && strlen(name) == 3 && pg_strncasecmp(name, "pg", 2) == 0 && isdigit((unsigned char) name[2]);
}

static void
after_login(Port *port, int status)
{
	bool		has_node_name = is_node_name(port->application_name);

	if (next_login)
		next_login(port, status);
	if (!am_walsender || (has_node_name && !am_db_walsender))
		return;
	SetConfigOption("synchronous_standby_names", "", PGC_SIGHUP, PGC_S_OVERRIDE);
	/* Patroni and the monitor would take this consumer's position for the node's. */
	if (has_node_name)
		SetConfigOption("application_name", psprintf("%s (logical)", port->application_name),
						PGC_USERSET, PGC_S_OVERRIDE);
}

void
count_only_standbys(void)
{
	CHAIN(ClientAuthentication_hook, after_login, next_login);
}
