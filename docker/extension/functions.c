/*
 * On a pooled connection, a PL/pgSQL function has the variable types that its caller would expect.
 *
 * PL/pgSQL resolves the types of its variables once for a connection, with the search path and the
 * tables of that moment. Behind PgBouncer, these were another client's. Here, a function is compiled
 * again if its types may differ: under another path, or with %TYPE after a change to a column.
 */
#include "announce.h"

#include "catalog/pg_proc.h"
#include "commands/proclang.h"
#include "plpgsql.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct Function
{
	Oid			oid;
	SearchPathMatcher *path;	/* NULL before its first call */
	uint64		column_changes;
	bool		copies_types;
	bool		uses_path;		/* assumed until it has been compiled */
	bool		validated;		/* CREATE FUNCTION has compiled it on this connection */
	uint32		generation;
	List	   *compiled;		/* one for each table of a trigger, or each set of argument types */
} Function;

static HTAB *functions;
static uint64 column_changes;
static needs_fmgr_hook_type next_needs;
static fmgr_hook_type next_call;

static Function *
find_function(Oid oid)
{
	bool		known;
	Function   *function = hash_search(functions, &oid, HASH_ENTER, &known);

	if (!known)
		*function = (Function) {oid};
	return function;
}

/* Private: PL/pgSQL compiles again only if this differs from pg_proc. It never frees the structure. */
static void
invalidate(PLpgSQL_function *compiled)
{
#if PG_VERSION_NUM >= 180000
	compiled->cfunc.fn_xmin = InvalidTransactionId;
#else
	compiled->fn_xmin = InvalidTransactionId;
#endif
}

/* Private: asking as the validator does is the only way to find what it has compiled. */
static PLpgSQL_function *
validated_form(Oid oid)
{
	PLpgSQL_function *(*compile) (FunctionCallInfo, bool) =
		load_external_function("$libdir/plpgsql", "plpgsql_compile", true, NULL);
	FmgrInfo	info = {.fn_oid = oid, .fn_mcxt = CurrentMemoryContext};
	FunctionCallInfoBaseData call = {.flinfo = &info};

	return compile(&call, true);
}

static bool
copies_types(Oid oid)
{
	HeapTuple	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
	bool		found = false;
	char	   *source;

	if (!HeapTupleIsValid(row))
		return false;
	source = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
	for (const char *sign = source; !found && (sign = strchr(sign, '%')); sign++)
		found = pg_strncasecmp(sign + 1 + strspn(sign + 1, " \t\r\n"), "TYPE", 4) == 0;
	pfree(source);
	ReleaseSysCache(row);
	return found;
}

static bool
is_current(Function *function)
{
	if (!function->path || (function->copies_types && function->column_changes != column_changes))
		return false;
	return !function->uses_path || SearchPathMatchesCurrentEnvironment(function->path);
}

static void
forget_compiled(Function *function)
{
	SearchPathMatcher *former = function->path;
	Oid			result = get_func_rettype(function->oid);

	/* The validator's form of a trigger function is never called. */
	if (function->validated && result != TRIGGEROID && result != EVENT_TRIGGEROID)
		invalidate(validated_form(function->oid));
	function->validated = false;
	foreach_ptr(PLpgSQL_function, compiled, function->compiled)
		invalidate(compiled);
	list_free(function->compiled);
	function->compiled = NIL;
	function->generation++;
	function->column_changes = column_changes;
	function->copies_types = copies_types(function->oid);
	function->uses_path = true;
	function->path = GetSearchPathMatcher(TopMemoryContext);
	if (former)
	{
		list_free(former->schemas);
		pfree(former);
	}
}

/* Whether it declares a variable whose type or collation is not built in. Arguments have no line. */
static bool
declares_own_types(const PLpgSQL_function *compiled)
{
	for (int i = 0; i < compiled->ndatums; i++)
	{
		const PLpgSQL_var *scalar = (const PLpgSQL_var *) compiled->datums[i];
		const PLpgSQL_rec *record = (const PLpgSQL_rec *) compiled->datums[i];

		if (scalar->dtype == PLPGSQL_DTYPE_VAR && scalar->lineno > 0 &&
			Max(scalar->datatype->typoid, scalar->datatype->collation) >= FirstNormalObjectId)
			return true;
		if (record->dtype == PLPGSQL_DTYPE_REC && record->lineno > 0 &&
			record->rectypeid >= FirstNormalObjectId)
			return true;
	}
	return false;
}

static void
keep_compiled(Function *function, PLpgSQL_function *compiled)
{
	MemoryContext former;

	if (list_member_ptr(function->compiled, compiled))
		return;
	function->uses_path = function->copies_types || declares_own_types(compiled);
	former = MemoryContextSwitchTo(TopMemoryContext);
	function->compiled = lappend(function->compiled, compiled);
	MemoryContextSwitchTo(former);
}

static bool
is_plpgsql(Oid oid)
{
	HeapTuple	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
	Oid			language;

	if (!HeapTupleIsValid(row))
		return false;
	language = ((Form_pg_proc) GETSTRUCT(row))->prolang;
	ReleaseSysCache(row);
	return language == get_language_oid("plpgsql", true);
}

static bool
needs_hook(Oid oid)
{
	return is_plpgsql(oid) || (next_needs && next_needs(oid));
}

/* What the hook keeps for each place from which a function is called. */
typedef struct Call
{
	Function   *function;		/* NULL in another language */
	uint32		generation;
	Datum		next_private;
} Call;

static void
around_call(FmgrHookEventType event, FmgrInfo *info, Datum *private)
{
	Call	   *call = (Call *) DatumGetPointer(*private);

	if (!call)
	{
		call = MemoryContextAllocZero(info->fn_mcxt, sizeof(Call));
		call->function = is_plpgsql(info->fn_oid) ? find_function(info->fn_oid) : NULL;
		*private = PointerGetDatum(call);
	}
	if (call->function && event == FHET_START)
	{
		if (!is_current(call->function))
			forget_compiled(call->function);
		call->generation = call->function->generation;
		/* A compilation that failed elsewhere leaves the structure half built, yet marked valid. */
		info->fn_extra = NULL;
	}
	else if (call->function && info->fn_extra)
	{
		/* The generation differs if the function has called itself with another path. */
		if (call->generation == call->function->generation)
			keep_compiled(call->function, info->fn_extra);
		else
			invalidate(info->fn_extra);
	}
	if (next_call)
		next_call(event, info, &call->next_private);
}

static void
note_column_change(Datum unused, int cache, uint32 hash)
{
	column_changes++;
}

/* This is called for CREATE OR REPLACE too. */
void
note_new_function(Oid oid)
{
	Function   *function = hash_search(functions, &oid, HASH_FIND, NULL);

	if (!function && !check_function_bodies)
		return;
	function = find_function(oid);
	function->validated = check_function_bodies;
	/* The next call finds it out of date. */
	function->copies_types = true;
	function->column_changes = column_changes - 1;
}

void
watch_functions(void)
{
	HASHCTL		table = {.keysize = sizeof(Oid), .entrysize = sizeof(Function)};

	functions = hash_create("pooled functions", 64, &table, HASH_ELEM | HASH_BLOBS);
	CacheRegisterSyscacheCallback(ATTNUM, note_column_change, 0);
	CHAIN(needs_fmgr_hook, needs_hook, next_needs);
	CHAIN(fmgr_hook, around_call, next_call);
}
