/* The library that every PostgreSQL of the cluster preloads; each file says what it adds. */
#include "postgres.h"

#include "fmgr.h"

#include "announce.h"

PG_MODULE_MAGIC;

void
_PG_init(void)
{
	announce_settings();
	protect_commits();
	silence_probes();
	reset_pooled_sessions();
	drain_pooled_sessions();
	publish_needs();
	keep_internal_tls();
	hide_directory_password();
}
