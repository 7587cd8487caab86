/*
 * Keeps the values of rows and statements out of the log. The client still gets the whole message.
 *
 * A message is logged whole only if it is known to quote no value. Any other is logged as its
 * format string, such as: invalid input syntax for type %s: "%s".
 */
#include "announce.h"

#include <dlfcn.h>

#include "common/string.h"

#define NOT_LOGGED "not logged"
#define ADVISORY_LOCK "advisory lock ["

/*
 * With these SQLSTATEs, PostgreSQL's own message names only objects that exist. Class 42 is absent
 * because a misquoted value is reported as a syntax error, or as a column that does not exist.
 * A word that is too long is quoted under 54000, and the client's reason to end a COPY under 57014.
 */
static const char *const states_without_values[] = {
	"00", "01", "08", "23", "25", "28", "2B", "40", "42501", "53", "55", "57P", "58", "XX001", "XX002",
};

/* These lines of a context say where the error occurred. Any value follows a colon. */
static const char *const places[] = {
	"PL/pgSQL function ", "SQL function ", "COPY ", "while ", "automatic ", "writing block ",
	"processing remote data ", "parallel worker",
};

/* The message_id of what this file has prepared, and logs by a second call of the hook. */
static const char prepared[] = "";
static MemoryContext context;

/* Returns the program or library that holds an address, or NULL. dladdr() would search its symbols. */
static void *
object_of(const void *address)
{
	struct dl_find_object found;

	return _dl_find_object((void *) address, &found) == 0 ? found.dlfo_link_map : NULL;
}

/* Whether a constant lies in the same program or library as a function. */
static bool
is_beside(const char *constant, void *function)
{
	return object_of(constant) == object_of(function);
}

static bool
is_from_file(const ErrorData *message, const char *name)
{
	return message->filename && strcmp(message->filename, name) == 0;
}

/* Procedural languages and foreign servers pass their text through the format "%s". */
static bool
has_format(const ErrorData *message)
{
	return message->message_id && strcmp(message->message_id, "%s") != 0;
}

/* An error that PL/pgSQL raises again has a copy of its format, which lies in no program. */
static bool
is_from_server(const ErrorData *message)
{
	if (!message->message_id)
		return false;
	return is_beside(message->message_id, errfinish) ||
		(has_format(message) && object_of(message->message_id) == NULL);
}

static bool
quotes_no_value(const ErrorData *message, bool from_server)
{
	const char *state = unpack_sql_state(message->sqlerrcode);

	if (message->elevel == PANIC)
		return true;
	if (!from_server)
	{
		/* The plans of auto_explain are the operator's choice. pg_cron logs the errors of its jobs. */
		return has_format(message) &&
			(is_beside(message->message_id, quotes_no_value) || is_from_file(message, "auto_explain.c") ||
			 (message->elevel == LOG && strstr(message->message_id, "%s") == NULL));
	}
	/* The warnings of libxml quote a line of the document. */
	if (is_from_file(message, "xml.c"))
		return false;
	if (message->sqlerrcode == ERRCODE_INTERNAL_ERROR)
		return strstr(message->message_id, "%s") == NULL;
	for (size_t i = 0; i < lengthof(states_without_values); i++)
		if (starts_with(state, states_without_values[i]))
			return true;
	return false;
}

/* The key of an advisory lock is often the identifier of a row. */
static char *
without_lock_keys(char *text)
{
	StringInfo	kept;

	if (!text || !strstr(text, ADVISORY_LOCK))
		return text;
	kept = makeStringInfo();
	for (char *lock; (lock = strstr(text, ADVISORY_LOCK));)
	{
		lock += strlen(ADVISORY_LOCK);
		appendBinaryStringInfo(kept, text, lock - text);
		appendStringInfoString(kept, "...");
		text = lock + strspn(lock, "0123456789,");
	}
	appendStringInfoString(kept, text);
	return kept->data;
}

static void
append_object(StringInfo text, const char *kind, const char *name)
{
	if (name)
		appendStringInfo(text, "%s%s \"%s\"", text->len ? ", " : "", kind, name);
}

static char *
objects(const ErrorData *message)
{
	StringInfo	text = makeStringInfo();

	append_object(text, "schema", message->schema_name);
	append_object(text, "table", message->table_name);
	append_object(text, "column", message->column_name);
	append_object(text, "type", message->datatype_name);
	append_object(text, "constraint", message->constraint_name);
	return text->len ? text->data : NULL;
}

/*
 * Keeps the innermost place of a context, and its outermost function. A line between them may be
 * part of a statement or of a value, and so may a last line that ends with a quote.
 */
static char *
places_only(const char *whole)
{
	StringInfo	kept = makeStringInfo();
	const char *last = strrchr(whole, '\n');

	for (size_t i = 0; i < lengthof(places); i++)
		if (starts_with(whole, places[i]))
			appendBinaryStringInfo(kept, whole, strcspn(whole, ":\n"));
	if (last && starts_with(last + 1, "PL/pgSQL function ") && !pg_str_endswith(last, "\""))
		appendStringInfoString(kept, kept->len ? last : last + 1);
	/* docker/monitor/incidents.py needs to know that there was a context. */
	return kept->len ? kept->data : NOT_LOGGED;
}

static void
remove_values(ErrorData *message)
{
	bool		from_server = is_from_server(message);
	bool		whole = quotes_no_value(message, from_server);
	/* The detail of a violated constraint, or of a replication conflict, shows the row. */
	bool		shows_row = ERRCODE_TO_CATEGORY(message->sqlerrcode) == ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION ||
		is_from_file(message, "conflict.c");

	if (whole)
		message->message = without_lock_keys(message->message);
	else
		message->message = has_format(message) ? (char *) message->message_id : "message " NOT_LOGGED;
	if (whole && !shows_row)
	{
		/* A deadlock has two details, and the log's own quotes the statements. */
		message->detail = without_lock_keys(message->detail ? message->detail : message->detail_log);
		if (message->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED)
			message->hint = NULL;
	}
	else
	{
		/* RAISE may put any text in the names of the objects. */
		message->detail = from_server ? objects(message) : NULL;
		message->hint = NULL;
	}
	message->detail_log = message->internalquery = NULL;
	message->hide_stmt = true;
	if (message->context)
		message->context = places_only(message->context);
}

bool
is_without_values(const ErrorData *message)
{
	return message->message_id == prepared;
}

/* Logs the message in the place of PostgreSQL, unless its process cannot have read any row. */
void
log_without_values(ErrorData *message)
{
	ErrorData	original = *message;
	MemoryContext former;
	bool		runs_sql = OidIsValid(MyDatabaseId) && IsNormalProcessingMode();
	/* The postmaster quotes the statement of a process that has crashed. */
	bool		reports_crash = message->funcname && strcmp(message->funcname, "LogChildExit") == 0;

	if (!message->output_to_server || !(runs_sql || reports_crash))
		return;
	former = MemoryContextSwitchTo(context);
	if (reports_crash)
		message->detail = NULL;
	else if (is_from_file(message, "pgaudit.c") && starts_with(message->message, "AUDIT: "))
		message->message = without_secrets(message->message);
	else
		remove_values(message);
	MemoryContextSwitchTo(former);

	/* Private: a hook cannot give the log and the client different texts, so it reports again. */
	message->message_id = prepared;
	message->output_to_client = false;
	EmitErrorReport();
	*message = original;
	message->output_to_server = false;
	MemoryContextReset(context);
}

void
prepare_log(void)
{
	context = AllocSetContextCreate(TopMemoryContext, "log without values", ALLOCSET_DEFAULT_SIZES);
	MemoryContextAllowInCriticalSection(context, true);
}
