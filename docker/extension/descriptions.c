/*
 * How each prepared statement was described to the current client of a transaction pool.
 *
 * Only the parameters that PgBouncer tracks follow a client from one connection to the next, on any
 * node. The list is therefore text, reported as citadelle.d0 to citadelle.d79, and PgBouncer gives
 * back by SET the parts that differ from the previous client's. They are not real settings: neither
 * ROLLBACK nor RESET ALL makes a driver forget a description.
 */
#include "announce.h"

#define PREFIX "citadelle.d"
/* As in config/pgbouncer/pgbouncer.ini.j2. All its SETs must fit in one TLS record. */
#define PARTS 80
/* PgBouncer skips a value of more than 125 bytes; before 1.26, one of more than 64 could stall it. */
#define PART_BYTES 120
/* Up to this many entries are kept sorted, so clients with the same statements need no SET. */
#define SORTED 256

typedef struct Entry
{
	char		statement[6];
	char		shape[5];
	char		flags;
} Entry;

#define CAPACITY (PARTS * PART_BYTES / sizeof(Entry))

/* The digits exclude capitals, since PgBouncer ignores case, and the characters that it escapes. */
static const char digits[] = "0123456789abcdefghijklmnopqrstuvwxyz!#$%&()*+,-./:;<=>?@[]^_{|}~";

StaticAssertDecl(sizeof(digits) == 64 + 1, "a digit has six bits");

/* Beyond SORTED, the least recently used comes first. */
static Entry entries[CAPACITY];
static char reported[PARTS][PART_BYTES + 1];
static bool modified = true, announced;

static void
encode(char *text, size_t length, uint64 value)
{
	for (size_t i = 0; i < length; i++, value >>= 6)
		text[i] = digits[value & 63];
}

static uint32
decode(const char *text, size_t length)
{
	uint32		value = 0;

	while (length-- > 0)
		value = value << 6 | (strchr(digits, text[length]) - digits);
	return value;
}

static size_t
count_entries(void)
{
	return strnlen((const char *) entries, sizeof(entries)) / sizeof(Entry);
}

static Entry *
find_entry(uint64 statement)
{
	char		key[sizeof(entries->statement)];

	encode(key, sizeof(key), statement);
	for (size_t i = count_entries(); i-- > 0;)
		if (memcmp(entries[i].statement, key, sizeof(key)) == 0)
			return &entries[i];
	return NULL;
}

bool
find_description(uint64 statement, Description *found)
{
	const Entry *entry = find_entry(statement);

	if (entry)
	{
		uint32		flags = decode(&entry->flags, 1);

		*found = (Description) {decode(entry->shape, sizeof(entry->shape)), flags & 1, flags & 2};
	}
	return entry != NULL;
}

/* Whether a statement that is not in the list may have been described all the same. */
bool
descriptions_overflowed(void)
{
	return count_entries() == CAPACITY;
}

void
keep_description(uint64 statement, Description description)
{
	Entry	   *old = find_entry(statement);
	Entry		new;
	size_t		count = count_entries(), place;

	encode(new.statement, sizeof(new.statement), statement);
	encode(new.shape, sizeof(new.shape), description.shape);
	encode(&new.flags, 1, description.typed | description.changed << 1);
	if (old && count <= SORTED && memcmp(old, &new, sizeof(new)) == 0)
		return;
	if (!old && count == CAPACITY)
		old = entries;
	if (old)
		memmove(old, old + 1, (entries + --count - old) * sizeof(Entry));
	for (place = count; count < SORTED && place > 0; place--)
	{
		if (memcmp(&entries[place - 1], &new, sizeof(new)) < 0)
			break;
		entries[place] = entries[place - 1];
	}
	entries[place] = new;
	modified = true;
}

void
forget_descriptions(void)
{
	Description given = {0};

	find_description(GIVEN_SETTINGS, &given);
	memset(entries, 0, sizeof(entries));
	keep_description(GIVEN_SETTINGS, given);
}

/* Runs PgBouncer's SET of one part; false for any other statement. */
bool
load_descriptions(const Node *statement)
{
	VariableSetStmt *set = (VariableSetStmt *) statement;
	const char *value;
	char	   *end, *to;
	unsigned long part;

	if (!IsA(statement, VariableSetStmt) || !set->name || !starts_with(set->name, PREFIX))
		return false;
	part = strtoul(set->name + strlen(PREFIX), &end, 10);
	if (*end || part >= PARTS)
		return false;
	value = set->kind == VAR_SET_VALUE ? ExtractSetVariableArgs(set) : "";
	if (strlen(value) > PART_BYTES || value[strspn(value, digits)])
		ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				errmsg("parameter \"%s\" belongs to the pooler", set->name));
	to = (char *) entries + part * PART_BYTES;
	memset(to, 0, PART_BYTES);
	memcpy(to, value, strlen(value));
	modified = true;
	return true;
}

/* The first report, all empty, is what PgBouncer gives each new client. */
void
report_descriptions(void)
{
	for (int part = 0; modified && part < PARTS; part++)
	{
		const char *text = (const char *) entries + part * PART_BYTES;

		if (!announced || memcmp(reported[part], text, PART_BYTES) != 0)
		{
			memcpy(reported[part], text, PART_BYTES);
			report_parameter(psprintf(PREFIX "%d", part), reported[part]);
		}
	}
	modified = false;
	announced = true;
}
