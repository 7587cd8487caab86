/*
 * Every transaction of an account with the read-only profile is read-only, as on a standby.
 *
 * Privileges cannot say this: a SECURITY DEFINER function writes with its owner's, anybody may
 * create a large object, and nothing tells a function that writes from one that only reads. Nor can
 * default_transaction_read_only, which a session may turn off. So the transaction is made read-only
 * before each statement and function call, and PostgreSQL does the refusing.
 */
#include "announce.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_shdescription.h"
#include "executor/executor.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* The names of Database.group_role() and the READER_COMMENT of citadelle/databases. */
#define READ_GROUP ":read-only"
#define WRITE_GROUP ":read-write"
#define READER_SUFFIX "_lecture"
#define READER_COMMENT "Citadelle : compte de lecture"

static Oid	judged_account;		/* InvalidOid once a role or a database has changed */
static bool judged_reader;
static uint64 catalog_changes;
static bool refreshing;
static ExecutorStart_hook_type next_start;
static ProcessUtility_hook_type next_utility;
static object_access_hook_type next_access;

static bool
name_ends_with(Oid role, const char *suffix)
{
	const char *name = GetUserNameFromId(role, true);

	if (!name || strlen(name) < strlen(suffix))
		return false;
	return strcmp(name + strlen(name) - strlen(suffix), suffix) == 0;
}

/* "invoke db.password --reader" made this role; another one may have such a name. */
static bool
is_reader_account(Oid role)
{
	Relation	comments;
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple	row;
	bool		found = false;

	if (!name_ends_with(role, READER_SUFFIX))
		return false;
	ScanKeyInit(&keys[0], Anum_pg_shdescription_objoid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(role));
	ScanKeyInit(&keys[1], Anum_pg_shdescription_classoid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(AuthIdRelationId));
	comments = table_open(SharedDescriptionRelationId, AccessShareLock);
	scan = systable_beginscan(comments, SharedDescriptionObjIndexId, true, NULL, 2, keys);
	row = systable_getnext(scan);
	if (row)
	{
		bool		null;
		Datum		comment = heap_getattr(row, Anum_pg_shdescription_description,
										   RelationGetDescr(comments), &null);

		found = !null && strcmp(TextDatumGetCString(comment), READER_COMMENT) == 0;
	}
	systable_endscan(scan);
	table_close(comments, AccessShareLock);
	return found;
}

/* The roles that hold a database's profiles are in its ACL, where only the owner has CREATE. */
static bool
highest_profile_is_read_only(Oid account, const Acl *acl)
{
	bool		reads = false;

	for (int i = 0; i < ACL_NUM(acl); i++)
	{
		AclItem		grant = ACL_DAT(acl)[i];
		Oid			holder = grant.ai_grantee;

		if (holder == ACL_ID_PUBLIC || !is_member_of_role_nosuper(account, holder))
			continue;
		if ((ACLITEM_GET_PRIVS(grant) & ACL_CREATE) || name_ends_with(holder, WRITE_GROUP))
			return false;
		if (name_ends_with(holder, READ_GROUP) || is_reader_account(holder))
			reads = true;
	}
	return reads;
}

static bool
is_reader(Oid account)
{
	HeapTuple	database;
	Datum		acl;
	bool		null;
	bool		reader;

	if (superuser_arg(account))
		return false;
	database = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(MyDatabaseId));
	if (!database)
		return false;
	acl = SysCacheGetAttr(DATABASEOID, database, Anum_pg_database_datacl, &null);
	reader = !null && highest_profile_is_read_only(account, DatumGetAclP(acl));
	ReleaseSysCache(database);
	return reader;
}

static void
forget_verdict(Datum unused, int cache, uint32 hash)
{
	judged_account = InvalidOid;
	catalog_changes++;
}

/* The account that logged in is judged, since SET ROLE could lead to a group without a profile. */
static void
keep_read_only(void)
{
	Oid			account;

	if (XactReadOnly || !IsTransactionState() || !IsNormalProcessingMode() ||
		!OidIsValid(MyDatabaseId))
		return;
	account = GetSessionUserId();
	while (judged_account != account)
	{
		uint64		changes_before = catalog_changes;

		judged_reader = is_reader(account);
		if (catalog_changes == changes_before)
			judged_account = account;
	}
	if (!judged_reader)
		return;
	/* A DBA's REFRESH runs the query of somebody else's view. */
	if (refreshing && !is_member_of_role_nosuper(account, GetUserId()))
		return;
	/* Private: SET would be undone by ROLLBACK TO, and count as state of a pooled session. */
	XactReadOnly = true;
}

/* These need a privilege of their own, or change no data. They lift nothing once it is set. */
static bool
is_left_alone(const Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_AlterRoleStmt:	/* its own password */
		case T_AlterRoleSetStmt:
		case T_RefreshMatViewStmt:
		case T_VariableSetStmt:
		case T_VariableShowStmt:	/* pgJDBC finds the primary by SHOW transaction_read_only */
			return true;
		case T_TransactionStmt:
			/* The end of a savepoint restores the mode of its beginning. */
			return ((const TransactionStmt *) statement)->kind != TRANS_STMT_SAVEPOINT;
		default:
			return false;
	}
}

static void
start_query(QueryDesc *query, int flags)
{
	keep_read_only();
	(next_start ? next_start : standard_ExecutorStart) (query, flags);
}

static void
run_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
			QueryCompletion *completion)
{
	bool		was_refreshing = refreshing;

	if (!is_left_alone(plan->utilityStmt))
		keep_read_only();
	if (IsA(plan->utilityStmt, RefreshMatViewStmt))
		refreshing = true;
	PG_TRY();
	{
		(next_utility ? next_utility : standard_ProcessUtility)
			(plan, text, read_only, context, parameters, environment, receiver, completion);
	}
	PG_FINALLY();
	{
		refreshing = was_refreshing;
	}
	PG_END_TRY();
}

/* The planner and the protocol's FunctionCall run functions without the executor. */
static void
on_access(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (access == OAT_FUNCTION_EXECUTE)
		keep_read_only();
	if (next_access)
		next_access(access, class, object, part, argument);
}

void
keep_readers_from_writing(void)
{
	CacheRegisterSyscacheCallback(AUTHOID, forget_verdict, 0);
	CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, forget_verdict, 0);
	CacheRegisterSyscacheCallback(DATABASEOID, forget_verdict, 0);
	CHAIN(ExecutorStart_hook, start_query, next_start);
	CHAIN(ProcessUtility_hook, run_utility, next_utility);
	CHAIN(object_access_hook, on_access, next_access);
}
