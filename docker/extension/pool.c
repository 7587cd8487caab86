/*
 * Installs the hooks of a pooled connection. A direct client's connection has none of them.
 *
 * A connection says which kind of pool it belongs to by the connect_query of
 * config/pgbouncer/databases.ini.j2; nothing takes it out again.
 */
#include "announce.h"
#include "shared.h"				/* NEXT_CLIENT, from citadelle/shared/pooler.py */

#include "access/parallel.h"
#include "catalog/pg_class_d.h"
#include "catalog/pg_proc_d.h"
#include "executor/executor.h"

static bool asks_sessions, asks_transactions;	/* the settings, which RESET ALL turns off */
static bool sessions, transactions;	/* the kind of pool that was joined */
static bool reused;
static enum {IDLE, POOLER, CLIENT} speaker = CLIENT;	/* in a transaction pool */
static ExecutorStart_hook_type next_start;
static ProcessUtility_hook_type next_utility;
static object_access_hook_type next_access;

/* Between two transactions, PgBouncer may send one query: the SETs that restore a client. */
static void
before_input(const Message *message)
{
	Description given;
	List	   *sets = speaker != CLIENT && message->type == PqMsg_Query ? parse_pooler_query(message->body) : NIL;

	/* This also applies to a second such query, since the first may have come from a client. */
	if (sets)
		use_pooler_encoding(pg_verify_mbstr(PG_UTF8, message->body, strlen(message->body), true));
	if (sets && speaker == IDLE)
		speaker = POOLER;
	else if (speaker != CLIENT)
	{
		speaker = CLIENT;
		if (!find_description(GIVEN_SETTINGS, &given))
		{
			if (!descriptions_overflowed())
				name_new_client();
			keep_description(GIVEN_SETTINGS, (Description) {changed_settings(NULL)});
		}
	}
	note_sent_name(sets);
	before_message(message);
}

/*
 * PostgreSQL reports the changed settings before ReadyForQuery, and starts again after an error. It
 * would do so for ever with a search_path that the client's encoding cannot express. Nothing else
 * gives three errors before one ReadyForQuery, so the third ends the session.
 */
static void
limit_errors(const Message *reply)
{
	static int	errors;

	if (reply->type == PqMsg_ErrorResponse)
	{
		errors++;
		if (errors == 2)
			ExitOnAnyError = true;
	}
	else if (reply->type == PqMsg_ReadyForQuery)
	{
		errors = 0;
		ExitOnAnyError = false;
	}
}

static bool
before_output(const Message *message)
{
	limit_errors(message);
	if (sessions)
	{
		drain_before_reply(message);
		follow_startup(message);
		return true;
	}
	if (message->type == PqMsg_ParameterStatus && strcmp(message->body, "search_path") == 0)
		return !report_search_path();
	if (message->type == PqMsg_ReadyForQuery)
		use_pooler_encoding(false);
	if (message->type == PqMsg_ReadyForQuery && message->body[0] == 'I')
	{
		speaker = speaker == POOLER ? POOLER : IDLE;
		reset_session();
	}
	return before_reply(message);
}

static void
start_query(QueryDesc *query, int flags)
{
	drain_before_statement();
	(next_start ? next_start : standard_ExecutorStart) (query, flags);
}

static void
run_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
			QueryCompletion *completion)
{
	if (sessions)
		drain_before_statement();
	else if (load_descriptions(plan->utilityStmt))
		return;
	else
		note_utility(plan->utilityStmt);
	(next_utility ? next_utility : standard_ProcessUtility)
		(plan, text, read_only, context, parameters, environment, receiver, completion);
	if (sessions && strcmp(text, "DISCARD ALL " NEXT_CLIENT) == 0)
	{
		expect_client();
		reused = true;
	}
}

static void
after_access(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (transactions)
		note_access(access, object);
	if ((transactions || reused) && class == RelationRelationId && part == 0)
		note_relation(access, object);
	if (class == ProcedureRelationId && access == OAT_POST_CREATE)
		note_new_function(object);
	if (next_access)
		next_access(access, class, object, part, argument);
}

/* Only SET may turn it on: as a role's or a database's default, it would affect direct clients. */
static bool
check_request(bool *value, void **extra, GucSource source)
{
	return !*value || (source == PGC_S_SESSION && MyBackendType == B_BACKEND) ||
		InitializingParallelWorker;
}

static bool
join_pool(bool *kind, bool asked)
{
	if (!asked || sessions || transactions || MyBackendType != B_BACKEND)
		return false;
	*kind = true;
	filter_output(before_output);
	announce_settings();
	watch_functions();
	CHAIN(ProcessUtility_hook, run_utility, next_utility);
	CHAIN(object_access_hook, after_access, next_access);
	return true;
}

static void
join_sessions(bool asked, void *extra)
{
	if (!join_pool(&sessions, asked))
		return;
	pg_atomic_write_u64(&shared->marks[MyProcNumber], 0);
	CHAIN(ExecutorStart_hook, start_query, next_start);
	if (debug_query_string && strstr(debug_query_string, NEXT_CLIENT))
		expect_client();
}

static void
join_transactions(bool asked, void *extra)
{
	if (!join_pool(&transactions, asked))
		return;
	filter_input(before_input);
	PrepareClientEncoding(PG_UTF8);
	watch_names();
	watch_statements();
	watch_state();
}

static const char *
show_transactions(void)
{
	return transactions ? "on" : "off";
}

void
define_pools(void)
{
	DefineCustomBoolVariable("citadelle.session_pool", "Serves a client of a session pool.", NULL,
							 &asks_sessions, false, PGC_USERSET, INTERNAL_SETTING,
							 check_request, join_sessions, NULL);
	DefineCustomBoolVariable("citadelle.transaction_pool", "Resets the session after each transaction.",
							 NULL, &asks_transactions, false, PGC_USERSET,
							 GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							 check_request, join_transactions, show_transactions);
}
