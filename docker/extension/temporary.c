/*
 * In a pool, prepared statements see a new temporary table that hides a permanent one.
 *
 * PostgreSQL only analyses them again at a connection's first temporary table, which changes its
 * search path. Behind PgBouncer that may have been an earlier client's, and a prepared DELETE would
 * go on to empty the permanent table.
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"
#include "utils/rel.h"

#include "announce.h"

static object_access_hook_type next_access;

bool
hides_relation(const char *name)
{
	foreach_oid(schema, fetch_search_path(true))
		if (!isTempNamespace(schema) && OidIsValid(get_relname_relid(name, schema)))
			return true;
	return false;
}

static void
note_creation(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	Relation	created;

	if (access == OAT_POST_CREATE && class == RelationRelationId && part == 0 &&
		(created = RelationIdGetRelation(object)))
	{
		if (isTempNamespace(RelationGetNamespace(created)) &&
			hides_relation(pstrdup(RelationGetRelationName(created))))
			ResetPlanCache();
		RelationClose(created);
	}
	if (next_access)
		next_access(access, class, object, part, argument);
}

void
watch_temporary_tables(void)
{
	next_access = object_access_hook;
	object_access_hook = note_creation;
}
