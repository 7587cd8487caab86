/*
 * The settings that PgBouncer gives back to the client that made them, and to no other.
 *
 * It does so if PostgreSQL says when they change (the protocol's ParameterStatus), as it does of
 * TimeZone. Version 17 says so of too few; 18 adds search_path.
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"
#include "utils/varlena.h"

#include "announce.h"

/* What drivers and frameworks set for a connection: track_extra_parameters (config/pgbouncer). */
static const char *const announced[] = {
	"bytea_output",
	"client_min_messages",
	"default_transaction_isolation",
	"idle_in_transaction_session_timeout",
	"jit",
	"lock_timeout",
	"search_path",
	"statement_timeout",
};

/* What PgBouncer tracks unasked. One that it did not track would pass to the next client. */
static const char *const built_in[] = {
	"application_name", "client_encoding", "DateStyle", "default_transaction_read_only",
	"IntervalStyle", "scram_iterations", "standard_conforming_strings", "TimeZone",
};

/* Private: only its flags make PostgreSQL report a setting, or spare it at RESET ALL. */
static struct config_generic *tracked[lengthof(announced) + lengthof(built_in)];
static GucStringCheckHook next_name_check;

void
announce_settings(void)
{
	size_t		count = 0;

	for (size_t i = 0; i < lengthof(announced); i++)
		tracked[count++] = find_option(announced[i], false, false, FATAL);
	for (size_t i = 0; i < lengthof(built_in); i++)
		tracked[count++] = find_option(built_in[i], false, false, FATAL);
	for (size_t i = 0; i < count; i++)
		tracked[i]->flags |= GUC_REPORT;
}

bool
is_tracked(const char *name)
{
	for (size_t i = 0; i < lengthof(tracked); i++)
		if (pg_strcasecmp(tracked[i]->name, name) == 0)
			return true;
	return false;
}

/* RESET ALL, but for the tracked ones: PgBouncer would take their defaults for the client's wish. */
void
reset_untracked_settings(void)
{
	for (size_t i = 0; i < lengthof(tracked); i++)
		tracked[i]->flags |= GUC_NO_RESET_ALL;
	ResetAllOptions();
	for (size_t i = 0; i < lengthof(tracked); i++)
		tracked[i]->flags &= ~GUC_NO_RESET_ALL;
}

/*
 * "name - address:port" (application_name_add_host) becomes "name - address". PgBouncer adopts the
 * value that PostgreSQL reports, and sends no SET between clients of the same name and address.
 */
static bool
drop_client_port(char **value, void **extra, GucSource source)
{
	char	   *space = strrchr(*value, ' ');

	if (space && space - *value >= 2 && strncmp(space - 2, " - ", 3) == 0)
	{
		char	   *colon = space + 1 + strspn(space + 1, "0123456789.");

		if (*colon == ':' && memchr(space, '.', colon - space) &&
			colon[1 + strspn(colon + 1, "0123456789")] == '\0')
			*colon = '\0';
	}
	if (!next_name_check(value, extra, source))
		return false;
	/* Escapes (\xc3\xa9) lengthen it, and PgBouncer does not send a SET of more than 125 bytes. */
	if (strlen(*value) >= NAMEDATALEN)
		(*value)[NAMEDATALEN - 1] = '\0';
	return true;
}

/*
 * Sends the ParameterStatus of search_path in a form that PgBouncer can give back; false for any
 * other. PgBouncer pastes the value into a SET, whereas set_config() also takes '' or $user. It
 * compares values without regard to case, so a client of the schema "Ab" would stay in the previous
 * one's "AB": a path with capitals gets its hash appended, in spaces and tabs, which SET ignores.
 */
bool
report_search_path(const Message *status)
{
	StringInfo	path;
	List	   *schemas;

	if (strcmp(status->body, "search_path") != 0 ||
		!SplitIdentifierString(pstrdup(GetConfigOption("search_path", false, false)), ',', &schemas))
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
	report_parameter("search_path", path->len ? pg_server_to_client(path->data, path->len) : "\"\"");
	return true;
}

/* For a pooled session (reset.c). */
void
watch_settings(void)
{
	/* Private: only its check hook can change the value that a setting is given. */
	struct config_string *name =
		(struct config_string *) find_option("application_name", false, false, FATAL);

	next_name_check = name->check_hook;
	name->check_hook = drop_client_port;
}
