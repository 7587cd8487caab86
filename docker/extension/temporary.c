/*
 * On a reused connection, prepared statements see a new temporary table that hides a permanent one.
 *
 * PostgreSQL only analyses them again at a connection's first temporary table, which changes its
 * search path. Behind PgBouncer that may have been an earlier client's, and a prepared DELETE would
 * go on to empty the permanent table.
 */
#include "announce.h"

#include "utils/lsyscache.h"
#include "utils/plancache.h"
#include "utils/rel.h"

static bool
hides_relation(const char *name)
{
	foreach_oid(schema, fetch_search_path(true))
		if (!isTempNamespace(schema) && OidIsValid(get_relname_relid(name, schema)))
			return true;
	return false;
}

void
note_relation(ObjectAccessType access, Oid relation)
{
	Relation	found;

	if ((access != OAT_POST_CREATE && access != OAT_POST_ALTER) ||
		!(found = RelationIdGetRelation(relation)))
		return;
	/* The new name of a renamed table cannot be read yet. */
	if (isTempNamespace(RelationGetNamespace(found)) &&
		(access == OAT_POST_ALTER || hides_relation(pstrdup(RelationGetRelationName(found)))))
		ResetPlanCache();
	RelationClose(found);
}
