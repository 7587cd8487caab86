/*
 * Resets a pooled session when a transaction ends, without the round trip of DISCARD ALL.
 *
 * PgBouncer may lend a connection to another client once it has read ReadyForQuery with the status
 * "idle", and never before: the reset runs just before that message, whatever the protocol and
 * however the transaction ended.
 *
 * What PgBouncer keeps track of stays: the settings that it gives back to each client, and the
 * statements that it prepared (statements.c). The client is told of the rest (state.c).
 */
#include "announce.h"

#include "commands/async.h"
#include "commands/sequence.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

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

void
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
