/*
 * This header declares what the files of the library share.
 *
 * A comment that starts with "Private:" marks each use of what PostgreSQL does not offer to
 * extensions, with its reason. Read them again for each major version.
 */
#pragma once

/* PostgreSQL itself is built with this. */
#define _GNU_SOURCE

#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"

/* For settings that PgBouncer or the cluster's commands give, and nobody configures. */
#define INTERNAL_SETTING (GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE)
#define starts_with(text, start) (strncmp(text, start, strlen(start)) == 0)
#define CHAIN(hook, own, next) ((next) = (hook), (hook) = (own))

typedef struct Need
{
	Oid			database, role;
	char		application[NAMEDATALEN], kind[24];
	uint64		count;
	time_t		first, last, logged;
} Need;

typedef struct Shared
{
	LWLock	   *lock;			/* of the needs */
	Need		needs[4096];
	pg_atomic_uint64 marks[];	/* by ProcNumber: when its grace period ends, or 0 (drain.c) */
} Shared;

typedef struct Message
{
	char		type;
	const char *body;
	size_t		length;
	bool		whole;			/* or the body is the start of a longer one */
} Message;

typedef void (*InputFilter) (const Message *message);
typedef bool (*OutputFilter) (const Message *message);	/* false drops it */

typedef struct Description
{
	uint32		shape;			/* hash of the parameters' types and of the columns: 30 bits */
	bool		typed;			/* the client goes by the types that PostgreSQL inferred */
	bool		changed;		/* it was given another shape before this one */
} Description;

/* This key matches no statement. Its shape has a bit for each setting given at connection. */
#define GIVEN_SETTINGS 0

typedef enum Loss
{
	HARMLESS,					/* later statements only run slower or faster */
	FAILS_LATER,				/* those that need it get an error */
	CHANGES_RESULTS,
} Loss;

typedef struct State
{
	const char *kind, *what;	/* for needs.c, and for the client */
	Loss		loss;
} State;

/*
 * For all connections: activity.c, announce.c, audited.c, collations.c, commit.c, directory.c, log.c,
 * needs.c, probe.c, senders.c, slots.c, tls.c, trail.c
 */
extern Shared *shared;
extern void refuse_outdated_collation(const ErrorData *message);
extern void keep_waiting(ErrorData *message);
extern char *read_directory_password(char *written);
extern void prepare_log(void);
extern bool is_without_values(const ErrorData *message);
extern void log_without_values(ErrorData *message);
extern char *without_secrets(const char *entry);
extern bool auditing_truncate;
extern void audit_every_use(void);
extern void define_hidden_queries(void);
extern void define_needs(void);
extern void drop_probe_login(ErrorData *message);
extern void count_only_standbys(void);
extern void invalidate_slots_if_forced(void);
extern void keep_internal_tls(void);
extern void keep_readers_from_writing(void);
extern void define_secret_settings(void);
extern void extend_subscriber_timeout(void);

/* For both kinds of pool: client_name.c, functions.c, pool.c, protocol.c, settings.c, temporary.c */
extern char *shorten_name(const char *given);
extern void note_sent_name(List *settings);
extern void name_new_client(void);
extern void watch_names(void);
extern void watch_functions(void);
extern void note_new_function(Oid oid);
extern void define_pools(void);
extern void filter_output(OutputFilter filter);
extern void report_parameter(const char *name, const char *value);
extern void announce_settings(void);
extern bool is_tracked(const char *name);
extern void note_relation(ObjectAccessType access, Oid relation);

/* For session pools: drain.c, settings.c, startup.c */
extern void define_drain(void);
extern void drain_before_statement(void);
extern void drain_before_reply(const Message *reply);
extern void set_default(const char *name, const char *value);
extern void restore_defaults(void);
extern List *parse_pooler_query(const char *text);
extern void expect_client(void);
extern void note_startup_error(ErrorData *error);
extern void follow_startup(const Message *reply);

/* For transaction pools: the other files */
extern void filter_input(InputFilter filter);
extern void inject_message(char type, const char *body, size_t length);
extern void repeat_message(void);
extern void reset_session(void);
extern bool has_default_value(const char *name);
extern uint32 changed_settings(const char *only);
extern void reset_untracked_settings(void);
extern void use_pooler_encoding(bool wanted);
extern bool report_search_path(void);
extern void watch_statements(void);
extern void before_message(const Message *message);
extern bool before_reply(const Message *reply);
extern void note_statement_error(const ErrorData *error);
extern bool find_description(uint64 statement, Description *found);
extern void keep_description(uint64 statement, Description description);
extern bool descriptions_overflowed(void);
extern void forget_descriptions(void);
extern bool load_descriptions(const Node *statement);
extern void report_descriptions(void);
extern char *session_hint;
extern void watch_state(void);
extern void note_utility(const Node *statement);
extern void note_access(ObjectAccessType access, Oid object);
extern void explain_error(ErrorData *error);
extern bool may_have_state(void);
extern void drop_state(void);
extern List *add_state(List *found, const char *kind, const char *what, Loss loss);
extern List *session_settings(void);
extern List *temporary_objects(void);
extern bool holds_session_lock(void);
extern bool record_need(const char *kind);
