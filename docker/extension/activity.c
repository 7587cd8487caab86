/*
 * Hides the text of other roles' queries from an account that has citadelle.hide_queries.
 *
 * pg_read_all_stats gives the state of every session together with its query, which may hold rows or
 * a password. No privilege separates the two, and no hook replaces a built-in function. So the texts
 * are removed from the session's own copy of the activity, just before pg_stat_get_activity reads it.
 */
#include "announce.h"

#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "utils/backend_status.h"
#include "utils/fmgroids.h"

/* PostgreSQL shows the same to a role that lacks pg_read_all_stats. */
#define HIDDEN "<insufficient privilege>"

static bool hide_queries;
static int *unguarded_calls;	/* in the plan that is being started */
static ExecProcNodeMtd next_scan;
static ExecutorStart_hook_type next_start;
static object_access_hook_type next_access;

static void
refuse(void)
{
	ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			errmsg("permission denied for the queries of other sessions"),
			errhint("Read the view pg_stat_activity."));
}

/* The scan calls the function once, for its first row. Exporters recognise autovacuum by its text. */
static TupleTableSlot *
scan_without_queries(PlanState *scan)
{
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		/* Private: nothing else changes what the function returns. */
		PgBackendStatus *session = &pgstat_get_local_beentry_by_index(i)->backendStatus;

		if (session->st_userid != GetSessionUserId() && session->st_backendType != B_AUTOVAC_WORKER &&
			session->st_activity_raw[0] != '\0')
			session->st_activity_raw = HIDDEN;
	}
	ExecSetExecProcNode(scan, next_scan);
	return next_scan(scan);
}

/* The views call it alone, with a constant. Any other expression could renew the copy. */
static bool
scans_activity(const PlanState *node)
{
	const List *functions = IsA(node, FunctionScanState) ? ((FunctionScan *) node->plan)->functions : NIL;
	const FuncExpr *call;

	if (list_length(functions) != 1)
		return false;
	call = (FuncExpr *) linitial_node(RangeTblFunction, functions)->funcexpr;
	return IsA(call, FuncExpr) && call->funcid == F_PG_STAT_GET_ACTIVITY && IsA(linitial(call->args), Const);
}

static bool
guard_scans(PlanState *node, void *unused)
{
	if (!node)
		return false;
	if (scans_activity(node) && node->ExecProcNodeReal != scan_without_queries)
	{
		next_scan = node->ExecProcNodeReal;
		ExecSetExecProcNode(node, scan_without_queries);
		(*unguarded_calls)--;
	}
	return planstate_tree_walker(node, guard_scans, NULL);
}

static void
start_query(QueryDesc *query, int flags)
{
	ExecutorStart_hook_type start = next_start ? next_start : standard_ExecutorStart;
	int		   *outer = unguarded_calls;
	int			calls = 0;

	if (!hide_queries)
	{
		start(query, flags);
		return;
	}
	PG_TRY();
	{
		unguarded_calls = &calls;
		start(query, flags);
		guard_scans(query->planstate, NULL);
		foreach_ptr(PlanState, subplan, query->estate->es_subplanstates)
			guard_scans(subplan, NULL);
		if (calls != 0)
			refuse();
	}
	PG_FINALLY();
	{
		unguarded_calls = outer;
	}
	PG_END_TRY();
}

/* PostgreSQL calls this each time that it prepares a call. */
static void
count_call(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (hide_queries && access == OAT_FUNCTION_EXECUTE)
	{
		if (object == F_PG_STAT_GET_ACTIVITY && unguarded_calls)
			(*unguarded_calls)++;
		else if (object == F_PG_STAT_GET_ACTIVITY || object == F_PG_STAT_GET_BACKEND_ACTIVITY)
			refuse();
	}
	if (next_access)
		next_access(access, class, object, part, argument);
}

void
define_hidden_queries(void)
{
	DefineCustomBoolVariable("citadelle.hide_queries", "Hides the queries of other roles.", NULL,
							 &hide_queries, false, PGC_SUSET, INTERNAL_SETTING, NULL, NULL, NULL);
	CHAIN(ExecutorStart_hook, start_query, next_start);
	CHAIN(object_access_hook, count_call, next_access);
}
