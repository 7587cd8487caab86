/*
 * Resets a pooled session when a transaction ends, without the round trip of DISCARD ALL.
 *
 * PgBouncer may lend a connection to another client once it has read ReadyForQuery with the status
 * "idle", and never before: the reset runs just before that message, whatever the protocol and
 * however the transaction ended. It applies to the connections that ask for it, by the
 * connect_query of config/pgbouncer/databases.ini.j2; nothing turns it off again.
 *
 * What PgBouncer keeps track of stays: the settings that it gives back to each client, and the
 * statements that it prepared (statements.c). The client is told of the rest (state.c).
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "commands/async.h"
#include "commands/sequence.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/plancache.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

#include "announce.h"

static bool requested;			/* the setting, which RESET ALL turns off */
static bool pooled;				/* the fact */
static ProcessUtility_hook_type next_utility;

/* The part of DISCARD ALL that needs a transaction. */
static void
discard(void)
{
	MemoryContext context = CurrentMemoryContext;

	StartTransactionCommand();
	/* The client's default may be SERIALIZABLE, which a standby refuses. */
	XactIsoLevel = XACT_READ_COMMITTED;
	/* Nor does its transaction_timeout apply. */
	disable_timeout(TRANSACTION_TIMEOUT, false);
	drop_state();
	reset_untracked_settings();
	PortalHashTableDeleteAll();
	SetPGVariable("session_authorization", NIL, false);
	SetPGVariable("role", NIL, false);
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

	if (may_have_state())
		discard();
	/* These cost next to nothing when there is nothing to undo. */
	reset_untracked_settings();
	LockReleaseAll(USER_LOCKMETHOD, true);
	ResetSequenceCaches();

	/* PostgreSQL has already started this timer, with the client's value. */
	if (idle_timeout != IdleSessionTimeout)
	{
		disable_timeout(IDLE_SESSION_TIMEOUT, false);
		if (idle_timeout > 0 && IdleSessionTimeout > 0)
			enable_timeout_after(IDLE_SESSION_TIMEOUT, IdleSessionTimeout);
	}
	report_descriptions();
	ReportChangedGUCOptions();

	RESUME_CANCEL_INTERRUPTS();
	ExitOnAnyError = exit_on_error;
}

static bool
before_output(const Message *message)
{
	if (message->type == PqMsg_ParameterStatus)
		return !report_search_path(message);
	if (message->type == PqMsg_ReadyForQuery && message->body[0] == 'I')
		reset_session();
	return before_reply(message);
}

static void
run_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
			QueryCompletion *completion)
{
	if (pooled)
	{
		if (load_descriptions(plan->utilityStmt))
			return;
		note_utility(plan->utilityStmt);
	}
	(next_utility ? next_utility : standard_ProcessUtility)
		(plan, text, read_only, context, parameters, environment, receiver, completion);
}

static void
start_resetting(bool value, void *extra)
{
	if (!value || pooled || MyBackendType != B_BACKEND)
		return;
	filter_messages(before_message, before_output);
	watch_statements();
	watch_settings();
	watch_state();
	watch_temporary_tables();
	pooled = true;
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
							 check_pool_request, start_resetting, show_pooled);
	define_state_policy();
	next_utility = ProcessUtility_hook;
	ProcessUtility_hook = run_utility;
}
