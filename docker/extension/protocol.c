/*
 * Passes a pooled connection's messages through filters (PostgreSQL manual, 53.7).
 * Only transaction pools filter their input, which takes read_hook.so.
 *
 * PostgreSQL is handed one message at a time and reads only when its buffer is empty, so the input
 * filter runs once all earlier messages are processed. It runs in the middle of a read: it may
 * inject messages or end the session, but neither raise an ERROR nor read the catalog.
 */
#include "announce.h"

#include <dlfcn.h>

#include "libpq/pqformat.h"

#define HEADER_BYTES 5
/* What is kept of a message: enough for the formats of a Bind with 65,535 parameters. */
#define KEPT_BYTES (256 * 1024)

typedef int (*Read) (void *ssl, void *buffer, int size);

static Read next_read;
static PQcommMethods methods;
static const PQcommMethods *next_methods;
static InputFilter input_filter;
static OutputFilter output_filter;

static StringInfoData current, injected;
static bool accepted;			/* the filter is done with the current message */
static size_t unkept;			/* its bytes beyond those of current */
static bool injecting;			/* the replies are to injected messages */

static int
take(StringInfo from, void *to, size_t most)
{
	int			count = Min(most, (size_t) (from->len - from->cursor));

	memcpy(to, from->data + from->cursor, count);
	from->cursor += count;
	return count;
}

/* Returns how much of the current message the filter needs, given the bytes received so far. */
static size_t
wanted_bytes(void)
{
	uint32		length;
	size_t		kept = 0;

	if (current.len < HEADER_BYTES)
		return HEADER_BYTES;
	memcpy(&length, current.data + 1, sizeof(length));
	length = Max(pg_ntoh32(length), 4) - 4;
	if (current.data[0] == PqMsg_Parse && current.data[HEADER_BYTES] != '\0')
		kept = length;
	else if (current.data[0] != PqMsg_CopyData)
		kept = Min(length, KEPT_BYTES);
	unkept = length - kept;
	return HEADER_BYTES + kept;
}

static void
empty(StringInfo buffer)
{
	if (buffer->maxlen > 2 * KEPT_BYTES)
		buffer->data = repalloc(buffer->data, buffer->maxlen = KEPT_BYTES);
	resetStringInfo(buffer);
}

static int
read_filtered(void *ssl, void *to, int most)
{
	int			count;

	/* Other TLS connections, such as those of postgres_fdw, are not filtered. */
	if (ssl != MyProcPort->ssl)
		return next_read(ssl, to, most);
	if (injected.cursor < injected.len)
		return take(&injected, to, most);
	if (accepted && current.cursor < current.len)
		return take(&current, to, most);
	if (accepted && unkept > 0)
	{
		count = next_read(ssl, to, Min(unkept, (size_t) most));
		unkept -= Max(count, 0);
		return count;
	}
	if (accepted)
		empty(&current);
	empty(&injected);
	accepted = injecting = false;

	for (size_t missing; (missing = wanted_bytes() - current.len) > 0;)
	{
		missing = Min(missing, SSL3_RT_MAX_PLAIN_LENGTH);
		enlargeStringInfo(&current, missing);
		if ((count = next_read(ssl, current.data + current.len, missing)) <= 0)
			return count;
		current.len += count;
		current.data[current.len] = '\0';
	}
	input_filter(&(Message) {current.data[0], current.data + HEADER_BYTES,
							 current.len - HEADER_BYTES, unkept == 0});
	accepted = !injecting;
	return take(accepted ? &current : &injected, to, most);
}

/* Inserts a Close or a Parse before the current message, which the filter then sees again. */
void
inject_message(char type, const char *body, size_t length)
{
	pq_sendbyte(&injected, type);
	pq_sendint32(&injected, length + 4);
	pq_sendbytes(&injected, body, length);
	injecting = true;
}

/* Replays the current message, which must have been kept whole. The output filter calls this. */
void
repeat_message(void)
{
	current.cursor = 0;
	accepted = false;
}

static int
put_filtered(char type, const char *body, size_t length)
{
	if (!output_filter(&(Message) {type, body, length, true}) ||
		(injecting && (type == PqMsg_CloseComplete || type == PqMsg_ParseComplete)))
		return 0;
	return next_methods->putmessage(type, body, length);
}

/* Sends a ParameterStatus that bypasses the filter; the value is in the client's encoding. */
void
report_parameter(const char *name, const char *value)
{
	next_methods->putmessage(PqMsg_ParameterStatus, psprintf("%s%c%s", name, '\0', value),
							 strlen(name) + strlen(value) + 2);
}

void
filter_input(InputFilter filter)
{
	Read	   *original = dlsym(RTLD_DEFAULT, "citadelle_ssl_read");
	Read	   *hook = dlsym(RTLD_DEFAULT, "citadelle_ssl_read_hook");
	MemoryContext former;

	/* FATAL: PgBouncer ignores an error of its connect_query. */
	if (!original || !*original || !MyProcPort->ssl_in_use)
		ereport(FATAL, errmsg("transaction pooling needs TLS, read through read_hook.so"));
	if (pq_buffer_remaining_data() > 0)
		ereport(FATAL, errmsg("a connection joins its pool before it sends anything else"));

	former = MemoryContextSwitchTo(TopMemoryContext);
	initStringInfo(&current);
	initStringInfo(&injected);
	MemoryContextSwitchTo(former);
	input_filter = filter;

	/* Private: be_tls_read calls SSL_read. No hook runs before a Bind or a Describe. */
	next_read = *original;
	*hook = read_filtered;
}

void
filter_output(OutputFilter filter)
{
	output_filter = filter;
	/* Private: meant for parallel workers. No hook runs before ReadyForQuery. */
	next_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage = put_filtered;
	PqCommMethods = &methods;
}
