/*
 * Keeps protocol-level prepared statements correct in a transaction pool.
 *
 * PgBouncer shares named statements between clients. It answers a client's Parse itself where the
 * connection has that text, however old, and sends one unasked where it has not. PostgreSQL's check
 * ("cached plan must not change result type") thus compares with a description that may not be the
 * client's. Here, a statement is parsed again unless it has the client's own (descriptions.c). If
 * it still differs, and the client would go by the old one, the client is disconnected before
 * anything runs. An error would not do: a client that prepares the text again may keep both
 * statements, which arrive under one name.
 */
#include "announce.h"

#include "commands/prepare.h"
#include "common/hashfn.h"
#include "parser/analyze.h"

typedef struct Statement
{
	char		name[NAMEDATALEN];
	char	   *parse;			/* the body of PgBouncer's Parse */
	size_t		length;
	const char *types;			/* within it: their count, then those that the client gave */
	uint64		key;			/* hash of its text and of these types */
	uint32		shape;
	int			parameters;
	bool		returns_rows;
	bool		infers_types;
	bool		suspect;		/* to be parsed again */
} Statement;

static MemoryContext context;
static HTAB *statements;

/* The message that PostgreSQL processes. The one during which the pool is joined is never seen. */
static Message last = {.body = ""};
static bool skipping;			/* it ignores them until Sync */
static bool name_freed;			/* a Close was injected before this Parse */
static Statement *parsing, *binding;
static Statement *fresh;		/* parsed, and nothing has run since */
static bool own_unnamed;		/* the unnamed statement was parsed for this client */
static bool refusing_unnamed;
static bool must_describe;		/* the next message must ask for the portal's columns */
static bool must_leave;
static bool forgotten;			/* the client's description may have left the list */

static post_parse_analyze_hook_type next_analysis;

static uint16
read16(const char *bytes)
{
	return (uint8) bytes[0] << 8 | (uint8) bytes[1];
}

/* Returns what follows a string of the last message; at its end, its terminator. */
static const char *
after(const char *string)
{
	return Min(string + strlen(string) + 1, last.body + last.length);
}

static void
forget_statement(const char *name)
{
	Statement  *statement = hash_search(statements, name, HASH_REMOVE, NULL);

	if (statement)
		pfree(statement->parse);
	fresh = NULL;
}

static void
forget_statements(void)
{
	HASHCTL		table = {.keysize = NAMEDATALEN, .entrysize = sizeof(Statement), .hcxt = context};

	MemoryContextReset(context);
	statements = hash_create("pooled statements", 32, &table, HASH_ELEM | HASH_STRINGS | HASH_CONTEXT);
	fresh = NULL;
}

/* The last message is a Parse that PostgreSQL has accepted. */
static Statement *
keep_statement(void)
{
	const char *text = after(last.body);
	char	   *parse = memcpy(MemoryContextAlloc(context, last.length), last.body, last.length);
	Statement  *statement = hash_search(statements, last.body, HASH_ENTER, NULL);

	statement->parse = parse;
	statement->length = last.length;
	statement->types = parse + (after(text) - last.body);
	statement->key = hash_bytes_extended((const uint8 *) text, last.body + last.length - text, 0);
	return statement;
}

static bool
is_inferred(const Statement *statement, int parameter)
{
	uint32		type = InvalidOid;

	if (parameter < read16(statement->types))
		memcpy(&type, statement->types + 2 + 4 * parameter, sizeof(type));
	return type == InvalidOid || pg_ntoh32(type) == UNKNOWNOID;
}

static CachedPlanSource *
find_source(const Statement *statement)
{
	PreparedStatement *prepared = FetchPreparedStatement(statement->name, false);

	return prepared && !prepared->from_sql ? prepared->plansource : NULL;
}

/* Reads what the view pg_prepared_statements shows. */
static void
note_parsed(Statement *statement)
{
	const CachedPlanSource *source = FetchPreparedStatement(statement->name, true)->plansource;
	uint64		hash = 0;

	statement->infers_types = false;
	for (int i = 0; i < source->num_params; i++)
	{
		statement->infers_types |= is_inferred(statement, i);
		hash = hash_bytes_uint32_extended(source->param_types[i], hash);
	}
	for (int i = 0; source->resultDesc && i < source->resultDesc->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(source->resultDesc, i);
		const char *name = NameStr(column->attname);

		hash = hash_bytes_extended((const uint8 *) name, strlen(name), hash);
		hash = hash_bytes_uint32_extended(column->atttypid, hash);
		hash = hash_bytes_uint32_extended(column->atttypmod, hash);
	}
	statement->shape = hash & 0x3FFFFFFF;
	statement->parameters = source->num_params;
	statement->returns_rows = source->resultDesc != NULL;
	statement->suspect = false;
	fresh = statement;
}

static void
inject_close(char what, const char *name)
{
	char		body[1 + NAMEDATALEN] = {what};

	strlcpy(body + 1, name, NAMEDATALEN);
	inject_message(PqMsg_Close, body, strlen(body) + 1);
}

static void
disconnect_client(void)
{
	/* If its own transaction made the change, the same will happen at each attempt. */
	bool		migrates = may_have_state() && TransactionIdIsValid(GetTopTransactionIdIfAny());

	if (forgotten)
	{
		record_need("many statements");
		ereport(FATAL, errcode(ERRCODE_CONNECTION_FAILURE),
				errmsg("too many prepared statements to check this one in transaction pooling"),
				errdetail("The statement was not run."), errhint("%s", session_hint));
	}
	if (migrates)
		record_need("migration");
	ereport(FATAL, errcode(ERRCODE_CONNECTION_FAILURE),
			errmsg("the columns or parameter types of a prepared statement have changed"),
			errdetail("The statement was not run."),
			errhint("%s", migrates ? session_hint : "Connect again."));
}

/* Whether a Bind has a binary value for a parameter whose type PostgreSQL chose. */
static bool
binds_binary(const Statement *statement, const char *formats)
{
	size_t		left = last.body + last.length - formats;
	int			count = left >= 2 ? Min(read16(formats), left / 2 - 1) : 0;

	for (int i = 0; count > 0 && i < statement->parameters; i++)
		if (is_inferred(statement, i) && read16(formats + 2 + 2 * Min(i, count - 1)) != 0)
			return true;
	return false;
}

/* Before a Describe or a Bind of a named statement. */
static void
check_statement(Statement *statement, const char *formats)
{
	bool		describes = last.type == PqMsg_Describe;
	CachedPlanSource *source = find_source(statement);
	Description told = {statement->shape};
	bool		known = find_description(statement->key, &told);

	/* A first use or a Describe follows a Parse that PgBouncer may have answered itself. */
	if (statement != fresh &&
		(describes || !known || told.shape != statement->shape ||
		 statement->suspect || !source || !CachedPlanIsValid(source) || !last.whole))
	{
		inject_close('S', statement->name);
		inject_message(PqMsg_Parse, statement->parse, statement->length);
		parsing = statement;
		return;
	}
	binding = describes ? NULL : statement;
	forgotten = !known && !describes && descriptions_overflowed();
	told.typed |= describes || binds_binary(statement, formats);
	told.changed |= told.shape != statement->shape;
	told.shape = statement->shape;
	if (told.changed || forgotten)
	{
		if (told.typed)
			disconnect_client();
		must_describe = statement->returns_rows;
	}
	keep_description(statement->key, told);
}

static void
before_use(const char *name)
{
	Statement  *statement = hash_search(statements, name, HASH_FIND, NULL);

	if (statement)
		check_statement(statement, after(name));
	else if (!*name && !own_unnamed)
	{
		/* It would be another client's. The reply to this Close is where an error can be raised. */
		inject_close('S', "");
		refusing_unnamed = true;
	}
}

static void
before_parse(const char *name)
{
	if (!*name)
		own_unnamed = true;
	else if ((name_freed = !name_freed))
	{
		/* PgBouncer may believe that a statement is gone, which was parsed again since. */
		forget_statement(name);
		inject_close('S', name);
	}
}

void
before_message(const Message *message)
{
	last = *message;
	parsing = binding = NULL;
	if (last.type == PqMsg_Flush)
		return;
	if (must_leave || (must_describe && !(last.type == PqMsg_Describe && last.body[0] == 'P')))
		disconnect_client();
	must_describe = forgotten = refusing_unnamed = false;
	if (skipping)
		name_freed = false;
	else if (last.type == PqMsg_Parse)
		before_parse(last.body);
	else if (last.type == PqMsg_Bind)
		before_use(after(last.body));
	else if (last.type == PqMsg_Describe && last.body[0] == 'S')
		before_use(last.body + 1);
	else if (last.type == PqMsg_Close && last.body[0] == 'S')
		forget_statement(last.body + 1);
	else
		fresh = NULL;
}

static bool
is_typed(const Statement *statement)
{
	Description told;

	return find_description(statement->key, &told) && told.typed;
}

/* Returns false for a reply that the client must not get. */
bool
before_reply(const Message *reply)
{
	switch (reply->type)
	{
		case PqMsg_ParseComplete:
			if (parsing || last.body[0])
				note_parsed(parsing ? parsing : keep_statement());
			break;
		case PqMsg_BindComplete:
			/*
			 * A table changed while the values were read, perhaps as dates for what are now
			 * timestamps. The client may just have sent a Parse: start again with today's types.
			 */
			if (binding && binding->suspect && binding != fresh && !is_typed(binding))
			{
				must_describe = false;
				inject_close('P', last.body);
				repeat_message();
				return false;
			}
			break;
		case PqMsg_CloseComplete:
			if (refusing_unnamed)
			{
				record_need("unnamed statement");
				ereport(ERROR, errcode(ERRCODE_UNDEFINED_PSTATEMENT),
						errmsg("unnamed prepared statement does not exist"),
						errdetail("In transaction pooling, it ends with the transaction that parsed it."),
						errhint("%s", session_hint));
			}
			break;
		case PqMsg_CommandComplete:
			/* At these tags, PgBouncer forgets the connection's statements and the client's. */
			if (strcmp(reply->body, "DEALLOCATE ALL") == 0 || strcmp(reply->body, "DISCARD ALL") == 0)
			{
				forget_statements();
				forget_descriptions();
			}
			break;
		case PqMsg_ErrorResponse:
			skipping = true;
			if (binding)
				binding->suspect = true;
			break;
		case PqMsg_ReadyForQuery:
			skipping = false;
			fresh = NULL;
			own_unnamed &= reply->body[0] != 'I';
			break;
	}
	return true;
}

/* PostgreSQL analyses a statement again with the parameter types of its Parse. */
static void
note_analysis(ParseState *state, Query *query, JumbleState *jumble)
{
	const CachedPlanSource *source = binding && binding->infers_types ? find_source(binding) : NULL;

	if (source && state->p_sourcetext == source->query_string)
		binding->suspect = true;
	if (next_analysis)
		next_analysis(state, query, jumble);
}

/* If PostgreSQL's own check fails first, disconnect the client now, so that it fails only once. */
void
note_statement_error(const ErrorData *error)
{
	if (binding && error->elevel == ERROR && error->message_id &&
		strcmp(error->message_id, "cached plan must not change result type") == 0)
	{
		must_leave = is_typed(binding);
		must_describe = true;
	}
}

void
watch_statements(void)
{
	context = AllocSetContextCreate(TopMemoryContext, "pooled statements", ALLOCSET_DEFAULT_SIZES);
	forget_statements();
	CHAIN(post_parse_analyze_hook, note_analysis, next_analysis);
}
