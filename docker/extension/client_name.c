/*
 * Keeps the application_name of a pooled client its own, since the audit trail shows it.
 *
 * PgBouncer makes it "name - address:port" (application_name_add_host). PostgreSQL would cut that at
 * 63 bytes, perhaps within the address. Beyond 125 bytes, PgBouncer does not send it at all, and the
 * client of a transaction pool would go on under the name of the previous one.
 */
#include "announce.h"

#include "common/string.h"

#define SEPARATOR " - "
#define TOO_LONG "(application_name too long)"

static bool adds_address;
static char sent_name[NAMEDATALEN];	/* by the previous message; with an address, it is never empty */
static GucStringCheckHook next_check;

/* Returns the separator before the address that ends a name, or NULL. */
static char *
find_address(char *name)
{
	char	   *space = strrchr(name, ' ');

	if (!space || space - name < 2 || !starts_with(space - 2, SEPARATOR) || !strchr(space, '.'))
		return NULL;
	return space[1 + strspn(space + 1, "0123456789.:")] == '\0' ? space - 2 : NULL;
}

/*
 * PgBouncer adopts the value that PostgreSQL reports. Without the port, it sends no SET between
 * clients of the same name and address.
 */
static void
drop_port(char *name)
{
	char	   *address = find_address(name);

	if (address)
		address[strcspn(address, ":")] = '\0';
}

/* Returns a name that PostgreSQL keeps whole, cut before its address if it has one. */
char *
shorten_name(const char *given)
{
	char	   *name = pg_clean_ascii(given, 0);
	char	   *address = find_address(name);

	if (strlen(name) < NAMEDATALEN)
		return name;
	if (address && strlen(address) < NAMEDATALEN)
		memmove(name + NAMEDATALEN - 1 - strlen(address), address, strlen(address) + 1);
	name[NAMEDATALEN - 1] = '\0';
	return name;
}

static bool
check_name(char **value, void **extra, GucSource source)
{
	drop_port(*value);
	if (!next_check(value, extra, source))
		return false;
	/* Escapes (\xc3\xa9) lengthen it, and PgBouncer must be able to give it back. */
	if (strlen(*value) >= NAMEDATALEN)
		(*value)[NAMEDATALEN - 1] = '\0';
	return true;
}

/* Takes the settings of each message: NIL unless it has the form of PgBouncer's SETs. */
void
note_sent_name(List *settings)
{
	sent_name[0] = '\0';
	foreach_node(DefElem, setting, settings)
	{
		if (strcmp(setting->defname, "application_name") == 0)
		{
			drop_port(strVal(setting->arg));
			strlcpy(sent_name, shorten_name(strVal(setting->arg)), sizeof(sent_name));
		}
	}
}

/*
 * Runs before a client's first message. Its name has a port and the connection's has none, so
 * PgBouncer has just sent it, unless it is too long.
 */
void
name_new_client(void)
{
	if (adds_address)
		SetConfigOption("application_name", sent_name[0] ? sent_name : TOO_LONG, PGC_USERSET, PGC_S_SESSION);
}

void
watch_names(void)
{
	/* Private: only its check hook can change the value that a setting is given. */
	struct config_string *name = (struct config_string *) find_option("application_name", false, false, FATAL);
	/* It is read once, from the connect_query. */
	const char *asked = GetConfigOption("citadelle.adds_address", true, false);

	adds_address = asked && strcmp(asked, "on") == 0;
	CHAIN(name->check_hook, check_name, next_check);
}
