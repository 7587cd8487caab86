/* What the files of this library ask of each other. */
#pragma once

#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

/* commit.c, probe.c, reset.c, tls.c */
extern void protect_commits(void);
extern void silence_probes(void);
extern void reset_pooled_sessions(void);
extern void keep_internal_tls(void);

/* directory.c */
extern void hide_directory_password(void);

/* settings.c */
extern void announce_settings(void);
extern void watch_settings(void);
extern void reset_untracked_settings(void);
extern StringInfo case_sensitive_report(const char *body, size_t length);

/* statements.c */
extern void watch_statements(void);
extern void note_message(char type, const char *body);
extern bool admit_utility(const Node *statement, ProcessUtilityContext context);
extern void drop_sql_statements(void);
extern void reset_statements(void);
