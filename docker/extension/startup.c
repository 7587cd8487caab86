/*
 * Makes what a session pool's client gave at connection its default, to which RESET returns.
 *
 * PgBouncer logs in without these values, and sends them as one query of SETs before the client's
 * first. They are applied again here, as a startup packet would apply them.
 */
#include "announce.h"

#include "nodes/makefuncs.h"

static enum {SERVING, PREPARING, EXPECTING} stage;
static char *first_query;

/* Reads a literal, or else a bare search_path; returns what follows its semicolon, or NULL. */
static const char *
read_value(const char *text, bool bare, StringInfo value)
{
	bool		escapes = !bare && *text == 'E', quoted = false;

	text += escapes;
	if (!bare && *text++ != '\'')
		return NULL;
	for (; *text; appendStringInfoChar(value, *text++))
	{
		quoted ^= *text == '"';
		if (bare && !quoted && (*text == ';' || *text == '\''))
			return *text == ';' ? text + 1 : NULL;
		if (!bare && *text == '\'' && text[1] != '\'')
			return text[1] == ';' ? text + 2 : NULL;
		if (!bare && *text == text[1] && (*text == '\'' || (escapes && *text == '\\')))
			text++;
	}
	return NULL;
}

/* Returns the tracked settings of a query that has the exact form of PgBouncer's, or else NIL. */
List *
parse_pooler_query(const char *text)
{
	List	   *found = NIL;

	/* PgBouncer's is far shorter, and nothing interrupts this loop, whose time is quadratic. */
	if (!text || strlen(text) > PG_UINT16_MAX)
		return NIL;
	while (text && *text)
	{
		StringInfo	value = makeStringInfo();
		char		name[NAMEDATALEN];
		int			used = 0;

		if (sscanf(text, "SET %63[A-Za-z0-9_.]=%n", name, &used) != 1 || used == 0)
			return NIL;
		text = read_value(text + used, strcmp(name, "search_path") == 0 && text[used] != '\'', value);
		if (is_tracked(name))
			found = lappend(found, makeDefElem(pstrdup(name), (Node *) makeString(value->data), -1));
	}
	return text ? found : NIL;
}

static bool
keep_first_query(void)
{
	stage = SERVING;
	if (parse_pooler_query(debug_query_string))
		first_query = MemoryContextStrdup(TopMemoryContext, debug_query_string);
	return first_query != NULL;
}

/* From the reply to PgBouncer's connect_query or server_reset_query, the next query may be its SETs. */
void
expect_client(void)
{
	restore_defaults();
	stage = PREPARING;
}

/* A startup packet takes a search_path that SET does not, such as $user or my-app. */
void
note_startup_error(ErrorData *error)
{
	if (stage == EXPECTING && error->sqlerrcode == ERRCODE_SYNTAX_ERROR && keep_first_query())
		error->output_to_server = error->output_to_client = false;
}

void
follow_startup(const Message *reply)
{
	if (reply->type == PqMsg_CommandComplete && stage == EXPECTING)
		keep_first_query();
	if (reply->type != PqMsg_ReadyForQuery)
		return;
	stage = stage == PREPARING ? EXPECTING : SERVING;
	if (!first_query)
		return;
	/* An invalid value ends the session, as it does at a login. */
	ExitOnAnyError = true;
	StartTransactionCommand();
	foreach_node(DefElem, one, parse_pooler_query(first_query))
	{
		bool		is_name = strcmp(one->defname, "application_name") == 0;

		set_default(one->defname, is_name ? shorten_name(strVal(one->arg)) : strVal(one->arg));
	}
	CommitTransactionCommand();
	ExitOnAnyError = false;
	MemoryContextSwitchTo(MessageContext);
	ReportChangedGUCOptions();
	pfree(first_query);
	first_query = NULL;
}
