/*
 * Requires TLS 1.3 of internal connections, whatever ssl_min_protocol_version allows clients.
 *
 * PostgreSQL has one minimum for all its addresses.  Clients come from the gateway, which calls
 * loopback from their own address; replicas and tools call the pod's address, and the superuser
 * calls loopback from loopback.
 */
#include "announce.h"

#include <netinet/in.h>

static openssl_tls_init_hook_typ next_init;

static bool
is_loopback(const SockAddr *place)
{
	const struct sockaddr_in *address = (const struct sockaddr_in *) &place->addr;

	return address->sin_family == AF_INET &&
		ntohl(address->sin_addr.s_addr) >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
}

/* Before the version is chosen: SSL_CTX_set_client_hello_cb(3). */
static int
on_client_hello(SSL *ssl, int *alert, void *unused)
{
	bool		client = is_loopback(&MyProcPort->laddr) && !is_loopback(&MyProcPort->raddr);

	if (client || SSL_set_min_proto_version(ssl, TLS1_3_VERSION))
		return SSL_CLIENT_HELLO_SUCCESS;
	*alert = SSL_AD_INTERNAL_ERROR;
	return SSL_CLIENT_HELLO_ERROR;
}

/* This runs at startup and at each reload. */
static void
on_tls_init(SSL_CTX *context, bool starting)
{
	next_init(context, starting);
	SSL_CTX_set_client_hello_cb(context, on_client_hello, NULL);
}

void
keep_internal_tls(void)
{
	CHAIN(openssl_tls_init_hook, on_tls_init, next_init);
}
