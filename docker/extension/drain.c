/*
 * Ends the connections of session pools before a planned stop, each between two transactions.
 *
 * From outside, a session can be ended between its pool's check and its first query, or just as a
 * transaction starts. Here, a marked session first ends at its next check, which the application's
 * pool expects; after citadelle.drain_grace, it also ends rather than start a transaction. The
 * superuser marks one with SET LOCAL citadelle.drain = pid, until that transaction ends
 * (citadelle/apply/switchover/drain.py).
 */
#include "announce.h"

#include "storage/procarray.h"

static bool idle;				/* no statement has started since the last transaction */
static bool starting;			/* none has answered */
static int	marked_pid, grace_ms;
static bool marking;

static void
end_if_marked(bool at_once)
{
	TimestampTz deadline = pg_atomic_read_u64(&shared->marks[MyProcNumber]);

	if (deadline && (at_once || GetCurrentTimestamp() >= deadline))
		ereport(FATAL, errcode(ERRCODE_ADMIN_SHUTDOWN),
				errmsg("terminating connection for planned maintenance"),
				errdetail("No transaction was in progress."), errhint("Connect again."));
}

void
drain_before_statement(void)
{
	if (idle)
		end_if_marked(false);
	idle = false;
}

/* A check is an empty query, a comment or SELECT 1. */
void
drain_before_reply(const Message *reply)
{
	if (reply->type == PqMsg_ReadyForQuery)
		idle = starting = reply->body[0] == 'I';
	else if (starting && (reply->type == PqMsg_EmptyQueryResponse || reply->type == PqMsg_DataRow ||
						  reply->type == PqMsg_CommandComplete))
	{
		const char *text = debug_query_string ? debug_query_string : "";

		starting = false;
		if (reply->type == PqMsg_EmptyQueryResponse || pg_strcasecmp(text, "SELECT 1") == 0 ||
			pg_strcasecmp(text, "SELECT 1;") == 0)
			end_if_marked(true);
	}
}

static void
mark(int pid, void *extra)
{
	PGPROC	   *process = pid && MyBackendType == B_BACKEND ? BackendPidGetProc(pid) : NULL;

	if (process)
		pg_atomic_write_u64(&shared->marks[GetNumberFromPGProc(process)],
							TimestampTzPlusMilliseconds(GetCurrentTimestamp(), grace_ms));
	for (int i = 0; marking && !pid && i < MaxBackends; i++)
		pg_atomic_write_u64(&shared->marks[i], 0);
	marking = pid && (marking || process);
}

void
define_drain(void)
{
	DefineCustomIntVariable("citadelle.drain", "Drains the pooled session of this process.", NULL,
							&marked_pid, 0, 0, INT_MAX, PGC_SUSET, INTERNAL_SETTING, NULL, mark, NULL);
	DefineCustomIntVariable("citadelle.drain_grace", "Lets drained sessions go on, in milliseconds.", NULL,
							&grace_ms, 0, 0, INT_MAX, PGC_SUSET, INTERNAL_SETTING, NULL, NULL, NULL);
}
