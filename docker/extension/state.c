/*
 * Refuses session state in a transaction pool, or drops it with a warning.
 *
 * It is judged just before the commit, by what is really there (inventory.c): a function, SET LOCAL,
 * ON COMMIT DROP or a lock released in time need no rule of their own, and a refusal rolls back.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_language_d.h"
#include "catalog/pg_proc.h"
#include "commands/prepare.h"
#include "common/pg_prng.h"
#include "executor/executor.h"
#include "libpq/libpq.h"
#include "storage/ipc.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#include "announce.h"

static bool watching;
static bool refusing;
static char *session_entry;

/* Where to look, from what ran since the last reset. */
static struct
{
	bool		anything;
	bool		settings, locks, seed, listen;
	List	   *statements, *cursors;
	uint64		sets;			/* SET, set_config() and setseed() */
	bool		sets_used;		/* another statement ran after one of them */
	bool		committed;		/* with some state: it is too late to refuse that */
	bool		refused;
}			seen;

static object_access_hook_type next_access;
static ExecutorStart_hook_type next_start;
static emit_log_hook_type next_log;
static GucRealAssignHook next_seed;

static char *
hint(void)
{
	return psprintf("Connect to database \"%s\", on the same port: it keeps session state.",
					session_entry);
}

int
hint_session_entry(void)
{
	return errhint("%s", hint());
}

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
		found = add_state(found, "advisory lock", "a session-level advisory lock", HARMS_DATA);
	if (seen.seed)
		found = add_state(found, "setting", "the seed of random()", CHANGES_RESULTS);
	if (seen.listen)
		found = add_state(found, "listen", "LISTEN", CHANGES_RESULTS);
	foreach_ptr(char, name, seen.statements)
		if (is_sql_statement(name))
			found = add_state(found, "prepare", psprintf("PREPARE %s", name), FAILS_LATER);
	foreach_ptr(char, name, seen.cursors)
		if (GetPortalByName(name))
			found = add_state(found, "cursor", psprintf("cursor %s WITH HOLD", name), FAILS_LATER);
	return found;
}

static void
refuse(const char *kind, const char *what)
{
	record_need(kind);
	ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			errmsg("%s cannot outlast a transaction in transaction pooling", what),
			hint_session_entry());
}

/* An explicit transaction may have made it for its own use; a lone statement has not. */
static bool
is_tolerated(Loss loss)
{
	if (loss == HARMLESS || loss == HARMS_DATA)
		return loss == HARMLESS;
	return seen.committed ||
		(IsTransactionBlock() && (loss == FAILS_LATER || seen.sets_used || seen.sets == 0));
}

static void
before_commit(XactEvent event, void *unused)
{
	bool		kept = false;

	/* With a portal, a procedure commits and goes on; in a read, the transaction is PostgreSQL's. */
	if ((event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE) || !refusing ||
		!may_have_state() || ActivePortal || pq_is_reading_msg() || proc_exit_inprogress)
		return;
	foreach_ptr(State, state, inventory())
	{
		if (!is_tolerated(state->loss))
		{
			seen.refused = !seen.committed;
			refuse(state->kind, state->what);
		}
		kept |= state->loss != HARMLESS;
	}
	seen.committed |= kept;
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
	{
		int			level = record_need(state->kind) ? WARNING : WARNING_CLIENT_ONLY;

		ereport(level, errmsg("%s ends with this transaction in transaction pooling", state->what),
				hint_session_entry());
	}
	foreach_ptr(char, name, seen.statements)
		if (is_sql_statement(name))
			DropPreparedStatement(name, false);
	/* Not each time: a seed has 53 bits, so sequences of random() would come back. */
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

static void
note_set(const VariableSetStmt *set)
{
	/* PgBouncer sends it between any two clients. */
	if (set->name && strcmp(set->name, "application_name") == 0)
		return;
	seen.anything = true;
	if (set->name && !set->is_local && !is_tracked(set->name) && strcmp(set->name, "TRANSACTION") != 0)
	{
		seen.settings = true;
		seen.sets++;
	}
}

void
note_utility(const Node *statement)
{
	if (IsA(statement, VariableSetStmt))
		note_set((const VariableSetStmt *) statement);
	if (IsA(statement, VariableSetStmt) || IsA(statement, TransactionStmt))
		return;
	seen.sets_used |= seen.sets > 0;
	seen.anything |= !IsA(statement, VariableShowStmt);

	if (IsA(statement, PrepareStmt))
		note_name(&seen.statements, ((const PrepareStmt *) statement)->name);
	else if (IsA(statement, DeclareCursorStmt))
	{
		const DeclareCursorStmt *cursor = (const DeclareCursorStmt *) statement;

		if (cursor->options & CURSOR_OPT_HOLD)
			note_name(&seen.cursors, cursor->portalname);
	}
	else if (IsA(statement, ListenStmt))
	{
		/* It only takes effect at the commit. */
		if (refusing)
			refuse("listen", "LISTEN");
		seen.listen = true;
	}
}

/* An extension's function, such as pg_trgm's set_limit(). */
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

static void
note_function(Oid function)
{
	switch (function)
	{
		case F_SETSEED:
		case F_SET_CONFIG:
			seen.seed |= function == F_SETSEED;
			seen.anything = seen.settings = true;
			seen.sets++;
			break;
		case F_PG_ADVISORY_LOCK_INT8:
		case F_PG_ADVISORY_LOCK_INT4_INT4:
		case F_PG_ADVISORY_LOCK_SHARED_INT8:
		case F_PG_ADVISORY_LOCK_SHARED_INT4_INT4:
		case F_PG_TRY_ADVISORY_LOCK_INT8:
		case F_PG_TRY_ADVISORY_LOCK_INT4_INT4:
		case F_PG_TRY_ADVISORY_LOCK_SHARED_INT8:
		case F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4:
			seen.anything = seen.locks = true;
			break;
		default:
			if (function >= FirstNormalObjectId && is_setter(function))
				seen.anything = seen.settings = true;
	}
}

static void
note_access(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (access == OAT_POST_CREATE)
		seen.anything = true;
	else if (access == OAT_FUNCTION_EXECUTE)
		note_function(object);
	if (next_access)
		next_access(access, class, object, part, argument);
}

static void
note_query(QueryDesc *query, int flags)
{
	uint64		before = seen.sets;

	(next_start ? next_start : standard_ExecutorStart) (query, flags);
	seen.sets_used |= before > 0 && seen.sets == before;
}

static void
note_seed(double value, void *extra)
{
	seen.anything = seen.seed = true;
	next_seed(value, extra);
}

/* PostgreSQL's own errors, when a client asks for what an earlier transaction left. */
static void
explain_error(ErrorData *error)
{
	const char *kind = NULL;

	if (error->sqlerrcode == ERRCODE_UNDEFINED_PSTATEMENT)
		kind = "prepare";
	else if (error->message_id && strstr(error->message_id, "not yet defined in this session"))
		kind = "currval";
	if (kind && error->elevel == ERROR && !error->hint)
	{
		record_need(kind);
		error->hint = hint();
	}
	if (next_log)
		next_log(error);
}

void
watch_state(void)
{
	/* Private: set_config('seed', ...) leaves no value to find. */
	struct config_real *seed = (struct config_real *) find_option("seed", false, false, FATAL);

	next_seed = seed->assign_hook;
	seed->assign_hook = note_seed;
	next_access = object_access_hook;
	object_access_hook = note_access;
	next_start = ExecutorStart_hook;
	ExecutorStart_hook = note_query;
	next_log = emit_log_hook;
	emit_log_hook = explain_error;
	RegisterXactCallback(before_commit, NULL);
	/* A login trigger may have left something. */
	watching = seen.anything = seen.settings = seen.committed = true;
}

/* The policy is fixed once the session is pooled: a change would affect later clients. */
static bool
check_policy(bool *value, void **extra, GucSource source)
{
	return !watching;
}

static bool
check_entry(char **value, void **extra, GucSource source)
{
	return !watching;
}

void
define_state_policy(void)
{
	const int	flags = INTERNAL_SETTING | GUC_NO_RESET | GUC_NO_RESET_ALL;

	DefineCustomBoolVariable("citadelle.refuse_session_state",
							 "Refuses session state whose loss would change results.", NULL,
							 &refusing, false, PGC_USERSET, flags, check_policy, NULL, NULL);
	DefineCustomStringVariable("citadelle.session_entry",
							   "The pooler's database that keeps session state.", NULL,
							   &session_entry, "*_session", PGC_USERSET, flags, check_entry, NULL, NULL);
}
