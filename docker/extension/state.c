/*
 * Refuses the session state of a transaction pool whose loss could change a result. Any other state
 * is dropped with a warning.
 *
 * It is judged just before the commit, by what is really there (inventory.c): a function, SET LOCAL,
 * ON COMMIT DROP or a lock released in time need no rule of their own, and a refusal rolls back.
 */
#include "announce.h"

#include "catalog/pg_language_d.h"
#include "catalog/pg_proc.h"
#include "commands/prepare.h"
#include "common/pg_prng.h"
#include "storage/ipc.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/syscache.h"

char	   *session_hint;

/* What ran since the last reset, which tells which kinds of state need to be checked. */
static struct
{
	bool		anything;
	bool		settings, locks, seed;
	List	   *statements, *cursors;
	bool		committed;		/* with some state, which a refusal does not undo */
	bool		from_login;		/* no client has used the connection yet */
	bool		refused;
}			seen;

static GucRealAssignHook next_seed;

static bool
is_sql_statement(const char *name)
{
	const PreparedStatement *statement = FetchPreparedStatement(name, false);

	return statement && statement->from_sql;
}

static List *
inventory(void)
{
	List	   *found = list_concat(seen.settings ? session_settings() : NIL, temporary_objects());

	if (seen.locks && holds_session_lock())
		found = add_state(found, "advisory lock", "a session-level advisory lock", CHANGES_RESULTS);
	if (seen.seed)
		found = add_state(found, "setting", "the seed of random()", CHANGES_RESULTS);
	foreach_ptr(char, name, seen.statements)
		if (is_sql_statement(name))
			found = add_state(found, "prepare", psprintf("PREPARE %s", name), FAILS_LATER);
	foreach_ptr(char, name, seen.cursors)
		if (GetPortalByName(name))
			found = add_state(found, "cursor", psprintf("cursor %s WITH HOLD", name), FAILS_LATER);
	return found;
}

/* Returns the first sentence of a hint: how to do the same within one transaction. */
static const char *
alternative(const char *kind)
{
	if (strcmp(kind, "setting") == 0 || strcmp(kind, "role") == 0)
		return "Use SET LOCAL, or set_config(..., true), in each transaction. ";
	if (strcmp(kind, "temporary table") == 0)
		return "Use ON COMMIT DROP, or drop it before the commit. ";
	return "";
}

static void
report_loss(bool refused, const char *kind, const char *what)
{
	int			level = record_need(kind) ? WARNING : WARNING_CLIENT_ONLY;

	ereport(refused ? ERROR : level, errcode(refused ? ERRCODE_FEATURE_NOT_SUPPORTED : ERRCODE_WARNING),
			errmsg("%s %s in transaction pooling", what, strcmp(kind, "reset") == 0 ? "cannot be restored" :
				   refused ? "cannot outlast a transaction" : "ends with this transaction"),
			errhint("%s%s", alternative(kind), session_hint));
}

/* An explicit transaction may have created state for its own use, unlike a single statement. */
static bool
is_tolerated(Loss loss)
{
	if (loss == FAILS_LATER)
		return seen.committed || IsTransactionBlock();
	return loss == HARMLESS;
}

static void
before_commit(XactEvent event, void *unused)
{
	bool		kept = false;

	/* Skip commits inside a procedure (ActivePortal), and PostgreSQL's own during a read. */
	if ((event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE) || seen.from_login ||
		!may_have_state() || ActivePortal || pq_is_reading_msg() || proc_exit_inprogress)
		return;
	foreach_ptr(State, state, inventory())
	{
		if (!is_tolerated(state->loss))
		{
			seen.refused = !seen.committed;
			report_loss(true, state->kind, state->what);
		}
		kept |= state->loss != HARMLESS;
	}
	seen.committed |= kept;
}

/* The newest callback runs first, so register ours again to precede postgres_fdw's remote commit. */
static void
come_first(ResourceReleasePhase phase, bool committed, bool top_level, void *unused)
{
	UnregisterXactCallback(before_commit, NULL);
	RegisterXactCallback(before_commit, NULL);
}

bool
may_have_state(void)
{
	return seen.anything;
}

/* In the transaction of the reset, before reset.c drops the rest. */
void
drop_state(void)
{
	foreach_ptr(State, state, seen.refused ? NIL : inventory())
		report_loss(false, state->kind, state->what);
	foreach_ptr(char, name, seen.statements)
		if (is_sql_statement(name))
			DropPreparedStatement(name, false);
	/* Reseed only if needed: a seed has 53 bits, so frequent reseeding would repeat sequences. */
	if (seen.seed)
		DirectFunctionCall1(setseed, Float8GetDatum(2 * pg_prng_double(&pg_global_prng_state) - 1));
	list_free_deep(seen.statements);
	list_free_deep(seen.cursors);
	memset(&seen, 0, sizeof(seen));
}

static void
note_name(List **names, const char *name)
{
	MemoryContext former;

	foreach_ptr(char, known, *names)
		if (strcmp(known, name) == 0)
			return;
	former = MemoryContextSwitchTo(TopMemoryContext);
	*names = lappend(*names, pstrdup(name));
	MemoryContextSwitchTo(former);
}

/* Here, RESET returns to the server's value, and not to one that the client gave at connection. */
static void
check_reset(const char *name)
{
	Description given;

	if (find_description(GIVEN_SETTINGS, &given) && given.shape & changed_settings(name))
		report_loss(true, "reset", "after a reset, a setting given at connection");
}

static void
note_set(const VariableSetStmt *set)
{
	if (set->kind == VAR_RESET || set->kind == VAR_RESET_ALL || set->kind == VAR_SET_DEFAULT)
		check_reset(set->name);
	/* PgBouncer sends it between any two clients. */
	if (set->name && strcmp(set->name, "application_name") == 0)
		return;
	seen.anything = true;
	if (set->name && !set->is_local && !is_tracked(set->name) && strcmp(set->name, "TRANSACTION") != 0)
		seen.settings = true;
}

void
note_utility(const Node *statement)
{
	if (IsA(statement, VariableSetStmt))
		note_set((const VariableSetStmt *) statement);
	if (IsA(statement, VariableSetStmt) || IsA(statement, TransactionStmt))
		return;
	seen.anything |= !IsA(statement, VariableShowStmt);

	if (IsA(statement, DiscardStmt) && ((const DiscardStmt *) statement)->target == DISCARD_ALL)
		check_reset(NULL);
	else if (IsA(statement, PrepareStmt))
		note_name(&seen.statements, ((const PrepareStmt *) statement)->name);
	else if (IsA(statement, DeclareCursorStmt))
	{
		const DeclareCursorStmt *cursor = (const DeclareCursorStmt *) statement;

		if (cursor->options & CURSOR_OPT_HOLD)
			note_name(&seen.cursors, cursor->portalname);
	}
	else if (IsA(statement, ListenStmt))
		report_loss(true, "listen", "LISTEN");
}

/* Whether this is an extension's function that may change a setting, like pg_trgm's set_limit(). */
static bool
is_setter(Oid function)
{
	HeapTuple	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	bool		found;

	if (!HeapTupleIsValid(row))
		return false;
	form = (Form_pg_proc) GETSTRUCT(row);
	/* Changing a setting is not allowed in a parallel query. */
	found = form->prolang == ClanguageId && form->provolatile == PROVOLATILE_VOLATILE &&
		form->proparallel == PROPARALLEL_UNSAFE;
	ReleaseSysCache(row);
	return found;
}

void
note_access(ObjectAccessType access, Oid object)
{
	seen.anything |= access == OAT_POST_CREATE;
	if (access != OAT_FUNCTION_EXECUTE)
		return;
	if (object == F_SETSEED || object == F_SET_CONFIG)
	{
		seen.seed |= object == F_SETSEED;
		seen.anything = seen.settings = true;
	}
	/* The twelve functions of session-level advisory locks follow each other in pg_proc. */
	else if (object >= F_PG_ADVISORY_LOCK_INT8 && object <= F_PG_ADVISORY_UNLOCK_SHARED_INT4_INT4)
		seen.anything = seen.locks = true;
	else if (object >= FirstNormalObjectId && is_setter(object))
		seen.anything = seen.settings = true;
}

static void
note_seed(double value, void *extra)
{
	seen.anything = seen.seed = true;
	next_seed(value, extra);
}

/* Adds a hint to PostgreSQL's error when a client uses state from an earlier transaction. */
void
explain_error(ErrorData *error)
{
	const char *kind = NULL;

	if (error->sqlerrcode == ERRCODE_UNDEFINED_PSTATEMENT)
		kind = "prepare";
	else if (error->message_id && strstr(error->message_id, "not yet defined in this session"))
		kind = "currval";
	if (kind && session_hint && error->elevel == ERROR && !error->hint)
	{
		record_need(kind);
		error->hint = pstrdup(session_hint);
	}
}

void
watch_state(void)
{
	/* Private: set_config('seed', ...) leaves no value to find. */
	struct config_real *seed = (struct config_real *) find_option("seed", false, false, FATAL);
	const char *entry = GetConfigOption("citadelle.session_entry", true, false);

	/* It is read once, from the connect_query: a change would affect later clients. */
	session_hint = MemoryContextStrdup(TopMemoryContext, psprintf(
		"Connect to database \"%s\", on the same port: it keeps session state.", entry ? entry : "*_session"));
	CHAIN(seed->assign_hook, note_seed, next_seed);
	RegisterResourceReleaseCallback(come_first, NULL);
	/* A login trigger may have left something. */
	seen.anything = seen.settings = seen.from_login = true;
}
