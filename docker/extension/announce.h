/*
 * This header declares what the files of the library share.
 *
 * A comment that starts with "Private:" marks each use of what PostgreSQL does not offer to
 * extensions, with its reason. Read them again for each major version.
 */
#pragma once

#include "tcop/utility.h"
#include "utils/guc.h"

/* For settings that PgBouncer or the cluster's commands give, and nobody configures. */
#define INTERNAL_SETTING (GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE)

/* commit.c, directory.c, drain.c, probe.c, reset.c, tls.c */
extern void protect_commits(void);
extern void hide_directory_password(void);
extern void drain_pooled_sessions(void);
extern void silence_probes(void);
extern void reset_pooled_sessions(void);
extern void keep_internal_tls(void);

/* protocol.c */
typedef struct Message
{
	char		type;
	const char *body;
	size_t		length;
	bool		whole;			/* or the body is the start of a longer one */
} Message;

typedef void (*InputFilter) (const Message *message);
typedef bool (*OutputFilter) (const Message *message);	/* false drops it */

extern bool check_pool_request(bool *value, void **extra, GucSource source);
extern void filter_messages(InputFilter input, OutputFilter output);
extern void inject_message(char type, const char *body, size_t length);
extern void repeat_message(void);
extern void report_parameter(const char *name, const char *value);

/* settings.c */
extern void announce_settings(void);
extern void watch_settings(void);
extern bool is_tracked(const char *name);
extern void reset_untracked_settings(void);
extern bool report_search_path(const Message *status);

/* statements.c */
extern void watch_statements(void);
extern void before_message(const Message *message);
extern bool before_reply(const Message *reply);

/* descriptions.c */
typedef struct Description
{
	uint32		shape;			/* hash of the parameters' types and of the columns */
	bool		typed;			/* the client goes by the types that PostgreSQL inferred */
	bool		changed;		/* it was given another shape before this one */
} Description;

#define SHAPE_MASK 0x3FFFFFFF

extern bool find_description(uint64 statement, Description *found);
extern void keep_description(uint64 statement, Description description);
extern bool descriptions_overflowed(void);
extern void forget_descriptions(void);
extern bool load_descriptions(const Node *statement);
extern void report_descriptions(void);

/* state.c */
extern void define_state_policy(void);
extern void watch_state(void);
extern void note_utility(const Node *statement);
extern bool may_have_state(void);
extern void drop_state(void);
extern int	hint_session_entry(void);

/* inventory.c */
typedef enum Loss
{
	HARMLESS,					/* later statements only run slower or faster */
	FAILS_LATER,				/* those that need it get an error */
	CHANGES_RESULTS,
	HARMS_DATA,
} Loss;

typedef struct State
{
	const char *kind;			/* for needs.c */
	const char *what;			/* for the client */
	Loss		loss;
} State;

extern List *add_state(List *found, const char *kind, const char *what, Loss loss);
extern List *session_settings(void);
extern List *temporary_objects(void);
extern bool holds_session_lock(void);

/* temporary.c */
extern void watch_temporary_tables(void);
extern bool hides_relation(const char *name);

/* needs.c */
extern void publish_needs(void);
extern bool record_need(const char *kind);
