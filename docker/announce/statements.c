/*
 * The prepared statements of a pooled session (reset.c).
 *
 * Those of PREPARE and the protocol's unnamed one end with the transaction. The protocol's named
 * ones are PgBouncer's: it shares them between clients and remembers which connection has which.
 */
#include "postgres.h"

#include "commands/prepare.h"
#include "libpq/protocol.h"
#include "parser/parse_param.h"
#include "utils/memutils.h"
#include "utils/plancache.h"

#include "announce.h"

static dlist_head *saved_plans;	/* plancache.c's list, the newest last */
static CachedPlanSource *unnamed;
static List *sql_names;
static bool unreported;			/* all were dropped, and PgBouncer has not been told */
static bool analysing;			/* one with parameters is analysed again */
static bool outdated;			/* and the types of its parameters no longer fit */

static RawStmt *
empty_select(void)
{
	RawStmt    *statement = makeNode(RawStmt);

	statement->stmt = (Node *) makeNode(SelectStmt);
	return statement;
}

/* plancache.c does not export the head of its list, which follows the plan that was saved last. */
void
watch_statements(void)
{
	CachedPlanSource *last = CreateCachedPlan(NULL, "", CMDTAG_UNKNOWN);

	CompleteCachedPlan(last, NIL, NULL, NULL, 0, NULL, NULL, 0, false);
	SaveCachedPlan(last);
	saved_plans = dlist_container(dlist_head, head, last->node.next);
	DropCachedPlan(last);
}

static void
forget_unnamed(void *source)
{
	if (unnamed == source)
		unnamed = NULL;
}

/* What plancache.c does by itself, but noted. */
static void
analyse_again(ParseState *state, void *argument)
{
	const CachedPlanSource *source = argument;

	analysing = true;
	setup_parse_fixed_parameters(state, source->param_types, source->num_params);
}

/* At ParseComplete: exec_parse_message has just saved the statement. */
static void
note_parsed(void)
{
	CachedPlanSource *source = dlist_tail_element(CachedPlanSource, node, saved_plans);

	if (strcmp(source->query_context->name, "unnamed prepared statement") == 0)
	{
		MemoryContextCallback *dropped = MemoryContextAlloc(source->context, sizeof(*dropped));

		dropped->func = forget_unnamed;
		dropped->arg = unnamed = source;
		MemoryContextRegisterResetCallback(source->context, dropped);
	}
	else
	{
		/*
		 * Its columns may change, by ALTER TABLE or another search_path. A client that prepares it
		 * afterwards gets this one, and must not get "cached plan must not change result type".
		 */
		source->fixed_result = false;
		if (source->num_params > 0)
		{
			source->parserSetup = analyse_again;
			source->parserSetupArg = source;
		}
	}
}

/* Takes the fields of an ErrorResponse: undefined_function (or operator), datatype_mismatch. */
static bool
is_type_error(const char *field)
{
	for (; *field; field += strlen(field) + 1)
		if (strcmp(field, "C42883") == 0 || strcmp(field, "C42804") == 0)
			return true;
	return false;
}

/* For each message to the pooler. */
void
note_message(char type, const char *body)
{
	if (type == PqMsg_ParseComplete)
		note_parsed();
	else if (type == PqMsg_ErrorResponse && analysing)
		outdated |= is_type_error(body);
	else if (type == PqMsg_CommandComplete && unreported)
		unreported = strcmp(body, "DEALLOCATE ALL") != 0;	/* PgBouncer reads this tag */
	analysing = false;
	/*
	 * Their types are those of the first Parse, and PgBouncer sends no other on this connection. At
	 * once: past a savepoint, the client could commit and then take this for a failure.
	 */
	if (outdated && type == PqMsg_ReadyForQuery)
		ereport(FATAL, errcode(ERRCODE_CONNECTION_FAILURE),
				errmsg("the parameter types of a pooled prepared statement are out of date"),
				errhint("Connect again. After changing a column's type, run RECONNECT in PgBouncer."));
}

void
drop_sql_statements(void)
{
	foreach_ptr(char, name, sql_names)
	{
		PreparedStatement *statement = FetchPreparedStatement(name, false);

		if (statement && statement->from_sql)
			DropPreparedStatement(name, false);
	}
	list_free_deep(sql_names);
	sql_names = NIL;
}

/* Before a utility statement; false when nothing is left for PostgreSQL to do. */
bool
admit_utility(const Node *statement, ProcessUtilityContext context)
{
	if (IsA(statement, PrepareStmt))
	{
		MemoryContext former = MemoryContextSwitchTo(TopMemoryContext);

		sql_names = lappend(sql_names, pstrdup(((const PrepareStmt *) statement)->name));
		MemoryContextSwitchTo(former);
	}
	else if (IsA(statement, DeallocateStmt))
	{
		const char *name = ((const DeallocateStmt *) statement)->name;

		if (name && !FetchPreparedStatement(name, true)->from_sql)
			ereport(ERROR, errcode(ERRCODE_UNDEFINED_PSTATEMENT),
					errmsg("prepared statement \"%s\" belongs to the pooler", name));
		if (!name && context != PROCESS_UTILITY_TOPLEVEL)
		{
			/* In a function: PgBouncer would see no tag. */
			drop_sql_statements();
			return false;
		}
		unreported |= !name;
	}
	return true;
}

static void
refuse_unnamed(struct ParseState *state, void *argument)
{
	ereport(ERROR, errcode(ERRCODE_UNDEFINED_PSTATEMENT),
			errmsg("unnamed prepared statement does not exist"));
}

void
reset_statements(void)
{
	if (unreported)
		ereport(FATAL, errmsg("the pooler was not told that its prepared statements are gone"));
	if (unnamed)
	{
		/*
		 * A Bind without a Parse would run the previous client's statement. Only postgres.c can
		 * drop it: it becomes one that must be analysed again, and whose analysis fails.
		 */
		MemoryContext former = MemoryContextSwitchTo(unnamed->context);

		unnamed->raw_parse_tree = empty_select();
		unnamed->query_string = "";
		unnamed->parserSetup = refuse_unnamed;
		unnamed->is_valid = false;
		unnamed = NULL;
		MemoryContextSwitchTo(former);
	}
}
