/*
 * Keeps the logins of the monitor (docker/monitor), one every two seconds, out of the log.
 *
 * Only on the socket of PostgreSQL's own account, which owns the log files anyway. There,
 * « connection received » names nobody and is dropped for all; refusals are always logged.
 */
#include "postgres.h"

#include <poll.h>
#include <sys/un.h>
#include <unistd.h>

#include "libpq/libpq-be.h"
#include "miscadmin.h"

static emit_log_hook_type next_hook;

static bool
starts_with(const char *text, const char *start)
{
	return text && strncmp(text, start, strlen(start)) == 0;
}

static bool
is_probe(const Port *port, const char *message)
{
	if (port->laddr.addr.ss_family != AF_UNIX ||
		!starts_with(((const struct sockaddr_un *) &port->laddr.addr)->sun_path, "/run/postgresql/"))
		return false;
	return starts_with(message, "connection received") ||
		(starts_with(message, "connection auth") &&
		 starts_with(port->application_name, "citadelle-monitor"));
}

static void
drop_login(ErrorData *message)
{
	if (message->elevel == LOG && MyProcPort && is_probe(MyProcPort, message->message))
	{
		/* A blocked log blocks every client's login: it must block this one too. */
		struct pollfd log = {.fd = STDERR_FILENO, .events = POLLOUT};

		poll(&log, 1, -1);
		message->output_to_server = false;
	}
	if (next_hook)
		next_hook(message);
}

void
silence_probes(void)
{
	next_hook = emit_log_hook;
	emit_log_hook = drop_login;
}
