/* Faults that the sanitizers must report, as SQL functions. Only the sanitized build has them. */
#include "announce.h"

#include "fmgr.h"

extern Message copied_input;	/* exact_sizes.c */

PG_FUNCTION_INFO_V1(read_beyond_chunk);
PG_FUNCTION_INFO_V1(read_freed_chunk);
PG_FUNCTION_INFO_V1(read_beyond_message);
PG_FUNCTION_INFO_V1(overflow_integer);

/* The byte that follows five others is in the slack of an ordinary chunk. */
Datum
read_beyond_chunk(PG_FUNCTION_ARGS)
{
	const char *chunk = palloc(5);

	PG_RETURN_INT32(chunk[5]);
}

Datum
read_freed_chunk(PG_FUNCTION_ARGS)
{
	char	   *chunk = palloc(5);

	pfree(chunk);
	PG_RETURN_INT32(chunk[0]);
}

/* This needs a transaction pool. It reads the byte that follows the message's terminator. */
Datum
read_beyond_message(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT32(copied_input.body[copied_input.length + 1]);
}

Datum
overflow_integer(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT32(INT_MAX + MyProcPid);
}
