/*
 * Gives announce (protocol.c) a hook on what a client sends: PostgreSQL has none.
 *
 * Loaded by LD_PRELOAD (docker/postgres/launch.py), it stands between PostgreSQL and OpenSSL's
 * SSL_read. Only a connection of PgBouncer sets the hook; for all others this is a plain call.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>

typedef int (*Read) (void *ssl, void *buffer, int size);

/* Null until PostgreSQL has read through this library. */
Read		citadelle_ssl_read;
Read		citadelle_ssl_read_hook;

int
SSL_read(void *ssl, void *buffer, int size)
{
	if (!citadelle_ssl_read)
		citadelle_ssl_read = (Read) dlsym(RTLD_NEXT, "SSL_read");
	return (citadelle_ssl_read_hook ? citadelle_ssl_read_hook : citadelle_ssl_read) (ssl, buffer, size);
}

/* The programs that PostgreSQL runs must not preload this library. */
__attribute__((constructor)) static void
leave_environment(void)
{
	unsetenv("LD_PRELOAD");
}
