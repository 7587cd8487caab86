/*
 * Shows ASan where the library's data end. Only the sanitized build contains this file.
 *
 * ASan knows the blocks of malloc, and palloc serves many chunks from one block. The linker therefore
 * sends here (--wrap, in the Dockerfile) the library's allocations, and the messages that it filters.
 * What PostgreSQL allocates itself stays hidden: StringInfo buffers, lists, hash entries, parse trees.
 */
#include "announce.h"

#include <sanitizer/asan_interface.h>

/* A chunk of more than this size gets a block of malloc to itself, which pfree or a reset frees. */
#define PADDING (ALLOCSET_SEPARATE_THRESHOLD + 1)

extern void *__real_MemoryContextAlloc(MemoryContext context, Size size);
extern char *__real_ExtractSetVariableArgs(VariableSetStmt *statement);
extern void __real_filter_input(InputFilter filter);
extern void __real_filter_output(OutputFilter filter);

static InputFilter input_filter;
static OutputFilter output_filter;

/* The copy of the last message received, which statements.c reads until the next one arrives. */
Message		copied_input;

void *
__wrap_MemoryContextAlloc(MemoryContext context, Size size)
{
	char	   *chunk = __real_MemoryContextAlloc(context, size + PADDING);

	ASAN_POISON_MEMORY_REGION(chunk + size, PADDING);
	return chunk;
}

void *
__wrap_palloc(Size size)
{
	return __wrap_MemoryContextAlloc(CurrentMemoryContext, size);
}

char *
__wrap_MemoryContextStrdup(MemoryContext context, const char *text)
{
	return strcpy(__wrap_MemoryContextAlloc(context, strlen(text) + 1), text);
}

char *
__wrap_pstrdup(const char *text)
{
	return __wrap_MemoryContextStrdup(CurrentMemoryContext, text);
}

char *
__wrap_ExtractSetVariableArgs(VariableSetStmt *statement)
{
	const char *value = __real_ExtractSetVariableArgs(statement);

	return value ? __wrap_pstrdup(value) : NULL;
}

static void
filter_copied_input(const Message *message)
{
	/* protocol.c ends the body with a null byte, on which the filters rely. */
	size_t		size = message->length + 1;

	free((void *) copied_input.body);
	copied_input = *message;
	copied_input.body = memcpy(malloc(size), message->body, size);
	input_filter(&copied_input);
}

void
__wrap_filter_input(InputFilter filter)
{
	input_filter = filter;
	__real_filter_input(filter_copied_input);
}

/* A filter that raises an error leaks the copy. */
static bool
filter_copied_output(const Message *message)
{
	Message		copy = *message;
	bool		passes;

	if (message->length == 0)
		return output_filter(message);
	copy.body = memcpy(malloc(message->length), message->body, message->length);
	passes = output_filter(&copy);
	free((void *) copy.body);
	return passes;
}

void
__wrap_filter_output(OutputFilter filter)
{
	output_filter = filter;
	__real_filter_output(filter_copied_output);
}
