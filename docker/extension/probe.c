/*
 * Keeps the logins of the monitor (docker/monitor), one every two seconds, out of the log.
 *
 * Only on the socket of PostgreSQL's own account, which owns the log files anyway. There,
 * « connection received » names nobody and is dropped for all; refusals are always logged.
 */
#include "announce.h"

#include <poll.h>
#include <sys/un.h>
#include <unistd.h>

#include "libpq/libpq-be.h"

static bool
is_probe(const Port *port, const char *message)
{
	if (port->laddr.addr.ss_family != AF_UNIX ||
		!starts_with(((const struct sockaddr_un *) &port->laddr.addr)->sun_path, "/run/postgresql/"))
		return false;
	return starts_with(message, "connection received") ||
		(starts_with(message, "connection auth") &&
		 port->application_name && starts_with(port->application_name, "citadelle-monitor"));
}

void
drop_probe_login(ErrorData *message)
{
	if (message->elevel == LOG && MyProcPort && message->message && is_probe(MyProcPort, message->message))
	{
		/* A blocked log blocks every client's login: it must block this one too. */
		struct pollfd log = {.fd = STDERR_FILENO, .events = POLLOUT};

		poll(&log, 1, -1);
		message->output_to_server = false;
	}
}
