/*
 * Has pgAudit record two uses of an audited table that it would omit.
 *
 * pgAudit judges a table when the executor checks its privileges. It skips that check if the
 * statement runs with the rights of a role that the session lacks, as in a SECURITY DEFINER function
 * or trigger. TRUNCATE does not go through the executor at all.
 *
 * shared_preload_libraries names pgAudit before this library, so these hooks enclose its own.
 */
#include "announce.h"

#include "catalog/pg_authid_d.h"
#include "executor/executor.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

bool		auditing_truncate;

static List **truncated;		/* the tables of the TRUNCATE that is running */
static ExecutorCheckPerms_hook_type next_check;
static ProcessUtility_hook_type next_utility;
static object_access_hook_type next_access;

/*
 * PostgreSQL has finished its own check, so the session's role gives no right here. After an error,
 * the rollback restores the current role. The checks of foreign keys are left to pgAudit's choice.
 */
static bool
audit_as_session(List *tables, List *permissions, bool report)
{
	Oid			role;
	int			context;
	bool		allowed;

	if (!next_check)
		return true;
	GetUserIdAndSecContext(&role, &context);
	if (InNoForceRLSOperation() || is_member_of_role(GetSessionUserId(), role))
		return next_check(tables, permissions, report);
	SetUserIdAndSecContext(GetSessionUserId(), context | SECURITY_LOCAL_USERID_CHANGE);
	allowed = next_check(tables, permissions, report);
	SetUserIdAndSecContext(role, context);
	return allowed;
}

/* Starts, without running it, a plan that does nothing but claim to delete from the table. */
static void
audit_as_delete(Oid relation, const PlannedStmt *truncate, const char *text)
{
	RangeTblEntry *table = makeNode(RangeTblEntry);
	RTEPermissionInfo *permission = makeNode(RTEPermissionInfo);
	PlannedStmt *plan = makeNode(PlannedStmt);
	QueryDesc  *query;

	table->rtekind = RTE_RELATION;
	table->relid = relation;
	table->relkind = get_rel_relkind(relation);
	table->rellockmode = AccessExclusiveLock;
	table->perminfoindex = 1;
	permission->relid = relation;
	permission->requiredPerms = ACL_DELETE;
	/* TRUNCATE has its own privilege, which PostgreSQL has checked. */
	permission->checkAsUser = BOOTSTRAP_SUPERUSERID;
	plan->commandType = CMD_SELECT;
	plan->planTree = (Plan *) makeNode(Result);
	plan->rtable = list_make1(table);
	plan->permInfos = list_make1(permission);
	plan->stmt_location = truncate->stmt_location;
	plan->stmt_len = truncate->stmt_len;

	query = CreateQueryDesc(plan, text, GetActiveSnapshot(), InvalidSnapshot, None_Receiver, NULL, NULL, 0);
	ExecutorStart(query, EXEC_FLAG_EXPLAIN_ONLY);
	ExecutorEnd(query);
	FreeQueryDesc(query);
}

static void
run_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
			QueryCompletion *completion)
{
	ProcessUtility_hook_type run = next_utility ? next_utility : standard_ProcessUtility;
	List	  **outer = truncated;
	List	   *tables = NIL;

	if (!IsA(plan->utilityStmt, TruncateStmt))
	{
		run(plan, text, read_only, context, parameters, environment, receiver, completion);
		return;
	}
	PG_TRY();
	{
		truncated = &tables;
		run(plan, text, read_only, context, parameters, environment, receiver, completion);
		auditing_truncate = true;
		/* A table that lost its name while the statement waited for it has been unlocked. */
		foreach_oid(table, tables)
			if (CheckRelationOidLockedByMe(table, AccessExclusiveLock, false))
				audit_as_delete(table, plan, text);
	}
	PG_FINALLY();
	{
		truncated = outer;
		auditing_truncate = false;
	}
	PG_END_TRY();
}

/* PostgreSQL also names the partitions, and the tables that CASCADE adds. */
static void
note_truncated(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (access == OAT_TRUNCATE && truncated)
		*truncated = list_append_unique_oid(*truncated, object);
	if (next_access)
		next_access(access, class, object, part, argument);
}

void
audit_every_use(void)
{
	CHAIN(ExecutorCheckPerms_hook, audit_as_session, next_check);
	CHAIN(ProcessUtility_hook, run_utility, next_utility);
	CHAIN(object_access_hook, note_truncated, next_access);
}
