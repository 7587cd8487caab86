/*
 * A cancel does not end a commit's wait for the synchronous standby.
 *
 * PostgreSQL answers it with a warning, then with success, for a transaction that a failover would
 * lose (SyncRepWaitForLSN, syncrep.c). The warning is emitted while the session is still in the
 * queue, for COMMIT, PREPARE TRANSACTION and COMMIT PREPARED alike: the wait goes on in the hook.
 * The hook is only called for what the server logs: patroni.yml fixes log_min_messages.
 */
#include "announce.h"

#include "replication/syncrep.h"
#include "utils/wait_event.h"

/*
 * False when the session must end first.
 * Private, read only: syncRepState is where the WAL sender says that the standby has the commit.
 */
static bool
standby_confirms(void)
{
	for (;;)
	{
		ResetLatch(MyLatch);
		if (MyProc->syncRepState == SYNC_REP_WAIT_COMPLETE)
			return true;
		if (ProcDiePending)
			return false;
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH, -1, WAIT_EVENT_SYNC_REP) &
			WL_POSTMASTER_DEATH)
			ProcDiePending = true;
	}
}

void
keep_waiting(ErrorData *message)
{
	if (message->elevel == WARNING && MyProc && MyProc->syncRepState != SYNC_REP_NOT_WAITING)
	{
		if (standby_confirms())
			message->output_to_server = message->output_to_client = false;
		else
			whereToSendOutput = DestNone;	/* no acknowledgement */
		/* A further cancel would report a committed transaction as failed. */
		QueryCancelPending = false;
	}
}
