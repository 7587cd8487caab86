/*
 * Gives the workers of an import a longer wal_receiver_timeout than the standbys have.
 *
 * PostgreSQL has one setting for both before version 19.  A source is silent while it skips the
 * changes of a large transaction, such as the refresh of a materialized view: for half of its
 * wal_sender_timeout since version 16, and until the end before.  A worker that gives up meets the
 * same transaction at each attempt.
 */
#include "announce.h"

#include "replication/logicalworker.h"

/* An idle worker asks for news after half of this (citadelle/databases/imports/workers.py). */
#define WORKER_TIMEOUT "10min"

/* No hook runs when a worker starts, but it reads its subscription in a transaction. */
static void
on_transaction(XactEvent event, void *unused)
{
	static bool done;

	if (done || event != XACT_EVENT_PRE_COMMIT || !IsLogicalWorker())
		return;
	SetConfigOption("wal_receiver_timeout", WORKER_TIMEOUT, PGC_SIGHUP, PGC_S_OVERRIDE);
	done = true;
}

void
extend_subscriber_timeout(void)
{
	RegisterXactCallback(on_transaction, NULL);
}
