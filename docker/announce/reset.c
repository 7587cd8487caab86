/*
 * Resets a pooled session when a transaction ends, without the round trip of DISCARD ALL.
 *
 * PgBouncer may lend a connection to another client once it has read ReadyForQuery with the status
 * "idle", and never before: the reset runs just before that message, whatever the protocol and
 * however the transaction ended. It applies to the connections that ask for it, by the
 * connect_query of config/pgbouncer/databases.ini.j2; nothing turns it off again.
 *
 * What PgBouncer keeps track of stays: the settings that it gives back to each client, and the
 * statements that it prepared (statements.c).
 */
#include "postgres.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "commands/async.h"
#include "commands/sequence.h"
#include "common/pg_prng.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/plancache.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

#include "announce.h"

static bool requested;			/* the setting, which RESET ALL turns off */
static bool pooled;				/* the fact */
static bool dirty;				/* something ran that may have left more than settings and locks */
static bool seeded;				/* random() is predictable */

static struct config_generic *role, *authorization;

static PQcommMethods methods;
static const PQcommMethods *next_methods;
static ProcessUtility_hook_type next_utility;
static object_access_hook_type next_access;
static GucRealAssignHook next_seed;

/* The part of DISCARD ALL that needs a transaction. */
static void
discard(void)
{
	MemoryContext context = CurrentMemoryContext;

	StartTransactionCommand();
	/* The client's default may be SERIALIZABLE, which a standby refuses. */
	XactIsoLevel = XACT_READ_COMMITTED;
	PortalHashTableDeleteAll();
	SetPGVariable("session_authorization", NIL, false);
	SetPGVariable("role", NIL, false);
	drop_sql_statements();
	Async_UnlistenAll();
	/* A plan holds constants that were computed with this client's settings. */
	ResetPlanCache();
	PushActiveSnapshot(GetTransactionSnapshot());
	ResetTempTableNamespace();
	PopActiveSnapshot();
	/* No client waits for a standby to learn that a temporary table is gone. */
	set_config_option("synchronous_commit", "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL,
					  true, 0, false);
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
}

static void
reset_session(void)
{
	bool		exit_on_error = ExitOnAnyError;
	int			idle_timeout = IdleSessionTimeout;

	/* A session that cannot be reset ends; a late cancel is no reason for that. */
	ExitOnAnyError = true;
	HOLD_CANCEL_INTERRUPTS();

	/* These cost next to nothing when there is nothing to undo. */
	reset_untracked_settings();
	LockReleaseAll(USER_LOCKMETHOD, true);
	ResetSequenceCaches();
	reset_statements();

	/* PostgreSQL has already started this timer, with the client's value. */
	if (idle_timeout != IdleSessionTimeout)
	{
		disable_timeout(IDLE_SESSION_TIMEOUT, false);
		if (idle_timeout > 0 && IdleSessionTimeout > 0)
			enable_timeout_after(IDLE_SESSION_TIMEOUT, IdleSessionTimeout);
	}
	if (dirty || role->source == PGC_S_SESSION || authorization->source == PGC_S_SESSION)
		discard();
	/* Not each time: a seed has 53 bits, so sequences of random() would come back. */
	if (seeded)
		DirectFunctionCall1(setseed, Float8GetDatum(2 * pg_prng_double(&pg_global_prng_state) - 1));
	dirty = seeded = false;
	ReportChangedGUCOptions();

	RESUME_CANCEL_INTERRUPTS();
	ExitOnAnyError = exit_on_error;
}

static int
put_message(char type, const char *body, size_t length)
{
	StringInfo	report;

	if (type == PqMsg_ParameterStatus && (report = case_sensitive_report(body, length)))
		return next_methods->putmessage(type, report->data, report->len);
	if (type == PqMsg_ReadyForQuery && body[0] == 'I')
		reset_session();
	note_message(type, body);
	return next_methods->putmessage(type, body, length);
}

/* The few utility statements that are frequent and known to leave nothing. */
static bool
is_harmless(const Node *statement)
{
	if (IsA(statement, VariableSetStmt))
	{
		const char *name = ((const VariableSetStmt *) statement)->name;

		return name && strcmp(name, "application_name") == 0;
	}
	return IsA(statement, TransactionStmt) || IsA(statement, VariableShowStmt);
}

static void
run_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
			QueryCompletion *completion)
{
	if (pooled && !is_harmless(plan->utilityStmt))
	{
		dirty = true;
		if (!admit_utility(plan->utilityStmt, context))
			return;
	}
	(next_utility ? next_utility : standard_ProcessUtility)
		(plan, text, read_only, context, parameters, environment, receiver, completion);
}

static void
note_access(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (access == OAT_POST_CREATE || (access == OAT_FUNCTION_EXECUTE && object == F_SET_CONFIG))
		dirty = true;
	else if (access == OAT_FUNCTION_EXECUTE && object == F_SETSEED)
		seeded = true;
	if (next_access)
		next_access(access, class, object, part, argument);
}

static void
note_seed(double value, void *extra)
{
	seeded = true;
	next_seed(value, extra);
}

/* By SET alone: as a role's or a database's default, it would reach direct clients. */
static bool
check_request(bool *value, void **extra, GucSource source)
{
	return !*value || (source == PGC_S_SESSION && MyBackendType == B_BACKEND) ||
		InitializingParallelWorker;
}

static void
start_resetting(bool value, void *extra)
{
	struct config_real *seed;

	if (!value || pooled || MyBackendType != B_BACKEND)
		return;
	role = find_option("role", false, false, FATAL);
	authorization = find_option("session_authorization", false, false, FATAL);
	seed = (struct config_real *) find_option("seed", false, false, FATAL);
	watch_statements();
	watch_settings();

	next_seed = seed->assign_hook;
	seed->assign_hook = note_seed;
	next_access = object_access_hook;
	object_access_hook = note_access;
	next_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage = put_message;
	PqCommMethods = &methods;
	/* A login trigger may have left something. */
	pooled = dirty = true;
}

static const char *
show_pooled(void)
{
	return pooled ? "on" : "off";
}

void
reset_pooled_sessions(void)
{
	DefineCustomBoolVariable("citadelle.transaction_pool",
							 "Resets the session after each transaction, until it ends.", NULL,
							 &requested, false, PGC_USERSET,
							 GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							 check_request, start_resetting, show_pooled);
	next_utility = ProcessUtility_hook;
	ProcessUtility_hook = run_utility;
}
