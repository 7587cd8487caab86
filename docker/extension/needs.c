/*
 * Lists the clients that hit a limit of transaction pooling here within a day, for `invoke doctor` and the
 * live page: JSON in the setting citadelle.session_needs, so that no database holds an object of
 * this library. It is in shared memory, and a restart empties it.
 */
#include "announce.h"

#include <time.h>

#include "utils/json.h"

#define CAPACITY lengthof(shared->needs)
/* Clients choose their application names, so a role's rows beyond this limit count under "*". */
#define ROWS_PER_ROLE 64
#define KEPT_SECONDS (24 * 3600)
#define LOG_SECONDS 3600

static char *unused_value;
static int	unused_seconds;

/* Returns the row of this need, a new one if there is room, or NULL. */
static Need *
find_row(const Need *wanted, int most)
{
	Need	   *vacant = NULL;
	int			own = 0;

	for (Need *row = shared->needs; row < shared->needs + CAPACITY; row++)
	{
		if (wanted->last - row->last > KEPT_SECONDS)
			vacant = vacant ? vacant : row;
		else if (memcmp(row, wanted, offsetof(Need, count)) == 0)
			return row;
		else
			own += row->database == wanted->database && row->role == wanted->role;
		if (row->last == 0)
			break;
	}
	if (!vacant || own >= most)
		return NULL;
	*vacant = *wanted;
	vacant->first = wanted->last;
	return vacant;
}

/* Returns whether it is time to write it to the log. */
bool
record_need(const char *kind)
{
	Need		wanted = {MyDatabaseId, GetAuthenticatedUserId(), .last = time(NULL)};
	size_t		length = strlen(application_name);
	Need	   *row;
	bool		due = false;

	/* Without the " - address" that PgBouncer adds. */
	for (const char *dash = application_name; (dash = strstr(dash, " - ")); dash++)
		if (dash[3 + strspn(dash + 3, "0123456789.:")] == '\0')
			length = dash - application_name;
	strlcpy(wanted.application, application_name, Min(length + 1, NAMEDATALEN));
	strlcpy(wanted.kind, kind, sizeof(wanted.kind));

	LWLockAcquire(shared->lock, LW_EXCLUSIVE);
	if (!(row = find_row(&wanted, ROWS_PER_ROLE)))
	{
		strncpy(wanted.application, "*", NAMEDATALEN);
		row = find_row(&wanted, CAPACITY);
	}
	if (row)
	{
		row->count++;
		row->last = wanted.last;
		if ((due = row->last - row->logged >= LOG_SECONDS))
			row->logged = row->last;
	}
	LWLockRelease(shared->lock);
	return due;
}

static const char *
show_needs(void)
{
	StringInfo	rows = makeStringInfo();
	time_t		now = time(NULL);

	if (!shared)
		return "[]";
	LWLockAcquire(shared->lock, LW_SHARED);
	for (const Need *row = shared->needs; row < shared->needs + CAPACITY; row++)
	{
		/* Tuning is only here to be logged once. */
		if (now - row->last > KEPT_SECONDS || strcmp(row->kind, "tuning") == 0)
			continue;
		appendStringInfo(rows, "%s{\"datid\": %u, \"usesysid\": %u, \"kind\": \"%s\", \"count\": "
						 UINT64_FORMAT ", \"seconds\": %d, \"application\": ", rows->len ? ", " : "",
						 row->database, row->role, row->kind, row->count, (int) (now - row->last));
		escape_json(rows, row->application);
		appendStringInfoChar(rows, '}');
	}
	LWLockRelease(shared->lock);
	return psprintf("[%s]", rows->data);
}

/* Clears recent entries, for callers that cause them on purpose, such as the cluster's tests. */
static void
forget_recent(int seconds, void *extra)
{
	if (seconds == 0 || MyBackendType != B_BACKEND)
		return;
	LWLockAcquire(shared->lock, LW_EXCLUSIVE);
	for (Need *row = shared->needs; row < shared->needs + CAPACITY; row++)
		if (row->last != 0 && time(NULL) - row->first <= seconds)
			row->last = 1;		/* expired; 0 ends the table */
	LWLockRelease(shared->lock);
}

void
define_needs(void)
{
	DefineCustomStringVariable("citadelle.session_needs", "Who met a limit of transaction pooling.",
							   NULL, &unused_value, "", PGC_INTERNAL, INTERNAL_SETTING | GUC_SUPERUSER_ONLY,
							   NULL, NULL, show_needs);
	DefineCustomIntVariable("citadelle.forget_needs", "Forgets those first seen within this time.",
							NULL, &unused_seconds, 0, 0, INT_MAX, PGC_SUSET,
							INTERNAL_SETTING | GUC_UNIT_S, NULL, forget_recent, NULL);
}
