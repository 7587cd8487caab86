/*
 * Keeps clients from the indexes that another version of ICU or of the libc has sorted.
 *
 * PostgreSQL only warns, at the login for a database's own collation and at the first use for a
 * named one. Searches would then miss rows, and unique indexes take duplicates. Here the session
 * ends instead, except the superuser's, which rebuilds them (citadelle/databases/collations.py).
 */
#include "announce.h"

#include "replication/logicalworker.h"

void
refuse_outdated_collation(const ErrorData *message)
{
	if (message->elevel != WARNING || !message->message_id ||
		(strcmp(message->message_id, "database \"%s\" has a collation version mismatch") != 0 &&
		 strcmp(message->message_id, "collation \"%s\" has version mismatch") != 0))
		return;
	if (!GetSessionUserIsSuperuser() || IsLogicalWorker())
		ereport(FATAL, errcode(ERRCODE_CANNOT_CONNECT_NOW),
				errmsg("text indexes must be rebuilt: %s", message->message),
				errhint("The database opens again once \"invoke up\" has rebuilt them."));
}
