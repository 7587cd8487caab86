/*
 * Invalidates the logical slots of a node that was promoted by force, before any client uses them.
 *
 * A consumer may have received commits that this node lacks. It would ask to resume beyond the
 * fork, and miss the first new commits without an error. The command that forces the promotion
 * leaves a file (citadelle/databases/slots.py), which no copy of the data includes.
 */
#include "announce.h"

#include <unistd.h>

#include "access/xlog.h"
#include "libpq/auth.h"
#include "replication/slot.h"

#define MARKER "pg_replslot/invalidate"

static ClientAuthentication_hook_type next_login;

static void
after_login(Port *port, int status)
{
	if (next_login)
		next_login(port, status);
	if (status != STATUS_OK || RecoveryInProgress() || access(MARKER, F_OK) != 0)
		return;
	/* Private: no SQL function invalidates a slot, and this cause alone applies to every logical one. */
	InvalidateObsoleteReplicationSlots(RS_INVAL_WAL_LEVEL, 0, InvalidOid, InvalidTransactionId);
	unlink(MARKER);
}

void
invalidate_slots_if_forced(void)
{
	CHAIN(ClientAuthentication_hook, after_login, next_login);
}
