/*
 * Ends the connections of session pools before a planned stop, each between two transactions.
 *
 * From outside, a session can be ended between its pool's check and its first query, or just as a
 * transaction starts. Here, a marked session first ends at its next check, which the application's
 * pool expects; after citadelle.drain_grace, it also ends rather than start a transaction. The
 * superuser marks one with SET LOCAL citadelle.drain = pid, until that transaction ends
 * (citadelle/apply/switchover/drain.py).
 */
#include "postgres.h"

#include "access/xact.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/shmem.h"
#include "utils/timestamp.h"

#include "announce.h"

static bool requested, pooled;
static bool starting;			/* nothing has run since the last transaction */
static int	marked_pid, grace_ms;
static bool marking;
/* By ProcNumber: when its grace period ends, or 0. */
static pg_atomic_uint64 *marks;
static shmem_request_hook_type next_request;
static shmem_startup_hook_type next_startup;

static void
end_if_marked(bool at_once)
{
	TimestampTz deadline = pg_atomic_read_u64(&marks[MyProcNumber]);

	if (deadline && (at_once || GetCurrentTimestamp() >= deadline))
		ereport(FATAL, errcode(ERRCODE_ADMIN_SHUTDOWN),
				errmsg("terminating connection for planned maintenance"),
				errdetail("No transaction was in progress."), errhint("Connect again."));
}

static void
before_request(const Message *message)
{
	if (starting && !IsTransactionOrTransactionBlock() &&
		(message->type == PqMsg_Query || message->type == PqMsg_Parse || message->type == PqMsg_Bind))
		end_if_marked(false);
}

/* A check is an empty query, a comment or SELECT 1. */
static bool
before_answer(const Message *reply)
{
	if (reply->type == PqMsg_ReadyForQuery)
		starting = reply->body[0] == 'I';
	else if (starting && (reply->type == PqMsg_EmptyQueryResponse || reply->type == PqMsg_DataRow ||
						  reply->type == PqMsg_CommandComplete))
	{
		const char *text = debug_query_string ? debug_query_string : "";

		starting = false;
		if (reply->type == PqMsg_EmptyQueryResponse || pg_strcasecmp(text, "SELECT 1") == 0 ||
			pg_strcasecmp(text, "SELECT 1;") == 0)
			end_if_marked(true);
	}
	return true;
}

static void
join_pool(bool value, void *extra)
{
	if (!value || pooled || MyBackendType != B_BACKEND)
		return;
	pg_atomic_write_u64(&marks[MyProcNumber], 0);
	filter_messages(before_request, before_answer);
	watch_temporary_tables();
	pooled = true;
}

static void
mark(int pid, void *extra)
{
	PGPROC	   *process = pid && MyBackendType == B_BACKEND ? BackendPidGetProc(pid) : NULL;

	if (process)
		pg_atomic_write_u64(&marks[GetNumberFromPGProc(process)],
							TimestampTzPlusMilliseconds(GetCurrentTimestamp(), grace_ms));
	for (int i = 0; marking && !pid && i < MaxBackends; i++)
		pg_atomic_write_u64(&marks[i], 0);
	marking = pid && (marking || process);
}

static void
request_memory(void)
{
	if (next_request)
		next_request();
	RequestAddinShmemSpace(MaxBackends * sizeof(*marks));
}

static void
attach_memory(void)
{
	bool		found;

	if (next_startup)
		next_startup();
	marks = ShmemInitStruct("citadelle.drain", MaxBackends * sizeof(*marks), &found);
	for (int i = 0; i < MaxBackends; i++)
		pg_atomic_init_u64(&marks[i], 0);
}

void
drain_pooled_sessions(void)
{
	DefineCustomBoolVariable("citadelle.session_pool", "Lets a planned stop drain this session.", NULL,
							 &requested, false, PGC_USERSET, INTERNAL_SETTING,
							 check_pool_request, join_pool, NULL);
	DefineCustomIntVariable("citadelle.drain", "Drains the pooled session of this process.", NULL,
							&marked_pid, 0, 0, INT_MAX, PGC_SUSET, INTERNAL_SETTING, NULL, mark, NULL);
	DefineCustomIntVariable("citadelle.drain_grace", "Lets drained sessions go on, in milliseconds.", NULL,
							&grace_ms, 0, 0, INT_MAX, PGC_SUSET, INTERNAL_SETTING, NULL, NULL, NULL);
	next_request = shmem_request_hook;
	shmem_request_hook = request_memory;
	next_startup = shmem_startup_hook;
	shmem_startup_hook = attach_memory;
}
