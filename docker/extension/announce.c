/* The library that every PostgreSQL of the cluster preloads; each file says what it adds. */
#include "announce.h"

#include "libpq/auth.h"
#include "storage/ipc.h"

PG_MODULE_MAGIC;

#define SHARED_BYTES (sizeof(Shared) + MaxBackends * sizeof(*shared->marks))

Shared	   *shared;
static emit_log_hook_type next_log;
static shmem_request_hook_type next_request;
static shmem_startup_hook_type next_startup;

static void
before_log(ErrorData *message)
{
	if (is_without_values(message))
		return;
	refuse_outdated_collation(message);
	keep_waiting(message);
	drop_probe_login(message);
	note_startup_error(message);
	explain_error(message);
	note_statement_error(message);
	if (next_log)
		next_log(message);
	log_without_values(message);
}

static void
request_memory(void)
{
	if (next_request)
		next_request();
	RequestAddinShmemSpace(SHARED_BYTES);
	RequestNamedLWLockTranche("citadelle", 1);
}

static void
attach_memory(void)
{
	bool		found;

	if (next_startup)
		next_startup();
	shared = memset(ShmemInitStruct("citadelle", SHARED_BYTES, &found), 0, SHARED_BYTES);
	shared->lock = &GetNamedLWLockTranche("citadelle")->lock;
}

void
_PG_init(void)
{
	CHAIN(emit_log_hook, before_log, next_log);
	CHAIN(shmem_request_hook, request_memory, next_request);
	CHAIN(shmem_startup_hook, attach_memory, next_startup);
	prepare_log();
	audit_every_use();
	define_hidden_queries();
	define_pools();
	define_drain();
	define_needs();
	count_only_standbys();
	invalidate_slots_if_forced();
	keep_internal_tls();
	keep_readers_from_writing();
	define_secret_settings();
	extend_subscriber_timeout();
	ldap_password_hook = read_directory_password;
}
