/*
 * Gives a session the secret settings of its database and of its account, from a file.
 *
 * ALTER DATABASE ... SET would put them in pg_db_role_setting, which every account reads and which
 * cannot be closed: pg_dump and psql need it. The file holds four fields for each setting, each
 * ended by a zero byte: the database, the account, the name and the value. An empty database or
 * account stands for all (citadelle/model/catalog/secret_settings.py).
 */
#include "announce.h"

#include "access/parallel.h"
#include "commands/dbcommands.h"
#include "parser/analyze.h"
#include "storage/fd.h"
#include "utils/lsyscache.h"

static char *path;
static bool given;
static post_parse_analyze_hook_type next_analyze;

/* Returns NULL at the end of the file. */
static char *
read_field(FILE *file)
{
	StringInfo	field = makeStringInfo();
	int			byte;

	while ((byte = getc(file)) > 0)
		appendStringInfoChar(field, byte);
	return byte == EOF ? NULL : field->data;
}

static void
give_settings(FILE *file)
{
	const char *own_database = get_database_name(MyDatabaseId);
	const char *own_account = GetUserNameFromId(GetSessionUserId(), false);

	for (;;)
	{
		char	   *database = read_field(file);
		char	   *account = read_field(file);
		char	   *name = read_field(file);
		char	   *value = read_field(file);

		if (!value)
			return;
		if (*database && strcmp(database, own_database) != 0)
			continue;
		if (*account && strcmp(account, own_account) != 0)
			continue;
		/* With the source and the role of the catalog's settings, it is what RESET returns to. */
		SetConfigOption(name, value, PGC_SUSET, *account ? PGC_S_USER : PGC_S_DATABASE);
	}
}

/* This runs before a session's first statement: pg_cron's jobs go through no authentication. */
static void
after_analysis(ParseState *state, Query *query, JumbleState *jumble)
{
	if (!given && IsTransactionState() && OidIsValid(MyDatabaseId) && !IsParallelWorker())
	{
		FILE	   *file = AllocateFile(path, PG_BINARY_R);

		if (!file && errno != ENOENT)
			ereport(ERROR, errcode_for_file_access(), errmsg("could not read \"%s\": %m", path));
		if (file)
		{
			give_settings(file);
			FreeFile(file);
		}
		given = true;
	}
	if (next_analyze)
		next_analyze(state, query, jumble);
}

void
define_secret_settings(void)
{
	DefineCustomStringVariable("citadelle.secret_settings", "Names the file of the secret settings.",
							   NULL, &path, "/etc/citadelle/settings.secret", PGC_POSTMASTER,
							   GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
	CHAIN(post_parse_analyze_hook, after_analysis, next_analyze);
}
