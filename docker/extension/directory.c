/*
 * Keeps the password of the LDAP bind account (ldapbinddn) out of pg_hba.conf, whose line
 * PostgreSQL logs whole at each failed login. The line names this file instead.
 */
#include "announce.h"

#define SECRET "ldap.secret"

char *
read_directory_password(char *written)
{
	char	   *password = NULL;
	size_t		size = 0;
	FILE	   *file;

	if (strcmp(written, SECRET) != 0)
		return written;
	file = fopen("/etc/citadelle/" SECRET, "r");
	/* To a directory, an empty password asks for an anonymous search. */
	if (!file || getdelim(&password, &size, '\0', file) <= 0)
		ereport(FATAL, errmsg("could not read the password of ldapbinddn"));
	fclose(file);
	return password;
}
