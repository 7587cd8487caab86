/*
 * The settings that PgBouncer gives back to the client that made them, and to no other.
 *
 * It does so if PostgreSQL says when they change (the protocol's ParameterStatus), as it does of
 * TimeZone. Version 17 says so of too few; 18 adds search_path.
 */
#include "announce.h"

#include "common/hashfn.h"
#include "utils/builtins.h"
#include "utils/float.h"
#include "utils/varlena.h"

/* Those that PgBouncer tracks, unasked or by track_extra_parameters (config/pgbouncer). */
static const char *const tracked[] = {
	"application_name", "bytea_output", "client_encoding", "client_min_messages", "DateStyle",
	"default_transaction_isolation", "default_transaction_read_only", "extra_float_digits",
	"idle_in_transaction_session_timeout", "IntervalStyle", "jit", "lock_timeout",
	"scram_iterations", "search_path", "standard_conforming_strings", "statement_timeout", "TimeZone",
};

/* Private: only its flags make PostgreSQL report a setting, or spare it at RESET ALL. */
static struct config_generic *records[lengthof(tracked)];
static char *defaults[lengthof(tracked)];

bool
is_tracked(const char *name)
{
	for (size_t i = 0; i < lengthof(tracked); i++)
		if (pg_strcasecmp(tracked[i], name) == 0)
			return true;
	return false;
}

bool
has_default_value(const char *name)
{
	return strcmp(GetConfigOption(name, false, false), GetConfigOptionResetString(name)) == 0;
}

/* Returns a bit for each tracked setting that a reset would change, or for the named one only. */
uint32
changed_settings(const char *only)
{
	uint32		found = 0;

	/* Skip application_name (the first), and extra_float_digits, whose positive values are alike. */
	for (size_t i = 1; i < lengthof(tracked); i++)
		if ((!only || pg_strcasecmp(only, tracked[i]) == 0) && !has_default_value(tracked[i]) &&
			(extra_float_digits <= 0 || strcmp(tracked[i], "extra_float_digits") != 0))
			found |= 1 << i;
	return found;
}

/* The first call gives the value that a reset returns to, and the second resets. */
void
set_default(const char *name, const char *value)
{
	SetConfigOption(name, value, PGC_USERSET, PGC_S_CLIENT);
	SetConfigOption(name, NULL, PGC_USERSET, PGC_S_SESSION);
}

void
restore_defaults(void)
{
	for (size_t i = 0; i < lengthof(tracked); i++)
		if (records[i]->reset_source == PGC_S_CLIENT)
			set_default(tracked[i], defaults[i]);
}

/* Runs RESET ALL except on tracked settings, whose defaults PgBouncer would save for the client. */
void
reset_untracked_settings(void)
{
	for (size_t i = 0; i < lengthof(tracked); i++)
		records[i]->flags |= GUC_NO_RESET_ALL;
	ResetAllOptions();
	for (size_t i = 0; i < lengthof(tracked); i++)
		records[i]->flags &= ~GUC_NO_RESET_ALL;
}

/* PgBouncer's copy of a value is kept in UTF-8, since it may be set after any client's encoding. */
void
use_pooler_encoding(bool wanted)
{
	if (GetDatabaseEncoding() != PG_SQL_ASCII)
		SetClientEncoding(wanted ? PG_UTF8 :
						  pg_char_to_encoding(GetConfigOption("client_encoding", false, false)));
}

/*
 * Sends the ParameterStatus of search_path in a form that PgBouncer can give back.
 * PgBouncer pastes the value into a SET, whereas set_config() also takes '' or $user. It
 * compares values without regard to case, so a client of the schema "Ab" would stay in the previous
 * one's "AB": a path with capitals gets its hash appended, in spaces and tabs, which SET ignores.
 */
bool
report_search_path(void)
{
	StringInfo	path;
	List	   *schemas;

	if (!SplitIdentifierString(pstrdup(GetConfigOption("search_path", false, false)), ',', &schemas))
		return false;
	path = makeStringInfo();
	foreach_ptr(char, schema, schemas)
		if (*schema)
			appendStringInfo(path, "%s%s", path->len ? ", " : "", quote_identifier(schema));
	if (strpbrk(path->data, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
	{
		uint32		hash = hash_bytes((const unsigned char *) path->data, path->len);

		for (int bit = 0; bit < 32; bit++)
			appendStringInfoChar(path, hash >> bit & 1 ? '\t' : ' ');
	}
	use_pooler_encoding(true);
	report_parameter("search_path", path->len ? pg_server_to_client(path->data, path->len) : "\"\"");
	use_pooler_encoding(false);
	return true;
}

/* This runs when the connection joins a pool, so direct clients get no additional reports. */
void
announce_settings(void)
{
	for (size_t i = 0; i < lengthof(tracked); i++)
	{
		records[i] = find_option(tracked[i], false, false, FATAL);
		defaults[i] = MemoryContextStrdup(TopMemoryContext, GetConfigOptionResetString(tracked[i]));
		records[i]->flags |= GUC_REPORT;
		report_parameter(tracked[i], GetConfigOptionByName(tracked[i], NULL, false));
	}
}
