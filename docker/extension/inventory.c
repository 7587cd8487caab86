/* Lists the session state that would outlast a commit, and the effect of losing it (state.c). */
#include "announce.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace_d.h"
#include "commands/tablecmds.h"
#include "utils/fmgroids.h"

/* Settings that change no result, by the start of their category in pg_settings or of their name. */
static const char *const harmless[] = {
	"Connections and Authentication / TCP", "Developer Options", "Lock Management", "Query Tuning",
	"Reporting and Logging", "Resource Usage", "Statistics",
	"check_function_bodies", "commit_", "default_toast_compression",
	"default_transaction_deferrable", "escape_string_warning", "gin_pending_list_limit",
	"idle_session_timeout", "lc_messages", "synchronize_seqscans", "temp_tablespaces",
	"transaction_timeout", "vacuum_", "wal_",
};

List *
add_state(List *found, const char *kind, const char *what, Loss loss)
{
	State	   *state = palloc(sizeof(State));

	*state = (State) {kind, what, loss};
	return lappend(found, state);
}

static bool
is_harmless(const char *name, const char *category)
{
	/* Losing synchronous_commit is harmless unless the client asks for more than the default. */
	if (strcmp(name, "synchronous_commit") == 0)
		return synchronous_commit == SYNCHRONOUS_COMMIT_OFF ||
			(synchronous_commit < SYNCHRONOUS_COMMIT_ON &&
			 strcmp(GetConfigOptionResetString(name), "on") == 0);
	for (size_t i = 0; i < lengthof(harmless) && !strchr(name, '.'); i++)
		if (starts_with(name, harmless[i]) || starts_with(category, harmless[i]))
			return true;
	return false;
}

/*
 * Private, read only: no hook tells what set_config() sets, pg_settings hides "app.x" and "role",
 * and only the stack tells SET from SET LOCAL before the commit.
 */
List *
session_settings(void)
{
	int			count;
	struct config_generic **all = get_guc_variables(&count);
	List	   *found = NIL;

	for (int i = 0; i < count; i++)
	{
		struct config_generic *one = all[i];
		GucStackState how = one->stack ? one->stack->state : GUC_SET;

		if (one->source != PGC_S_SESSION || how == GUC_LOCAL || how == GUC_SAVE ||
			one->flags & GUC_NO_RESET || one->context == PGC_INTERNAL || is_tracked(one->name) ||
			starts_with(one->name, "citadelle.") ||
			(how == GUC_SET && ConfigOptionIsVisible(one) && has_default_value(one->name)))
			continue;
		if (is_harmless(one->name, config_group_names[one->group]))
			found = add_state(found, "tuning", psprintf("SET %s", one->name), HARMLESS);
		else
			found = add_state(found, strcmp(one->name, "role") == 0 ? "role" : "setting",
							  psprintf("SET %s", one->name), CHANGES_RESULTS);
	}
	return found;
}

/* This may only be called at the end of a transaction. */
List *
temporary_objects(void)
{
	Oid			schema, toast;
	ScanKeyData keys[2];
	Relation	catalog;
	SysScanDesc scan;
	List	   *found = NIL;

	GetTempNamespaceState(&schema, &toast);
	if (!OidIsValid(schema))
		return NIL;
	/* ON COMMIT DROP, which PostgreSQL would do right after its pre-commit callbacks. */
	CommandCounterIncrement();
	PreCommit_on_commit_actions();
	CommandCounterIncrement();

	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(schema));
	catalog = table_open(DependRelationId, AccessShareLock);
	scan = systable_beginscan(catalog, DependReferenceIndexId, true, NULL, lengthof(keys), keys);
	for (HeapTuple row; (row = systable_getnext(scan));)
	{
		Form_pg_depend link = (Form_pg_depend) GETSTRUCT(row);
		ObjectAddress object = {link->classid, link->objid, 0};

		/* Once it is gone, IF NOT EXISTS makes an empty one, or its name means a permanent one. */
		found = add_state(found, "temporary table",
						  psprintf("temporary %s", getObjectDescription(&object, false)), CHANGES_RESULTS);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return found;
}

/* Private, read only: pg_locks does not tell a session's lock from a transaction's. */
static bool
is_session_lock(const LOCKTAG *tag, LOCKMODE mode)
{
	LOCALLOCK  *lock;
	bool		found = false;

	/* Already held, so this only returns the backend's record of it. */
#if PG_VERSION_NUM >= 180000
	LockAcquireExtended(tag, mode, false, true, true, &lock, false);
#else
	LockAcquireExtended(tag, mode, false, true, true, &lock);
#endif
	for (int i = 0; i < lock->numLockOwners; i++)
		found |= lock->lockOwners[i].owner == NULL;
	LockRelease(tag, mode, false);
	return found;
}

bool
holds_session_lock(void)
{
	const LockData *all = GetLockStatusData();

	for (const LockInstanceData *one = all->locks; one < all->locks + all->nelements; one++)
		if (one->pid == MyProcPid && one->locktag.locktag_type == LOCKTAG_ADVISORY)
			for (LOCKMODE mode = ShareLock; mode <= ExclusiveLock; mode++)
				if (one->holdMask & LOCKBIT_ON(mode) && is_session_lock(&one->locktag, mode))
					return true;
	return false;
}
