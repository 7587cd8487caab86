/*
 * Keeps passwords and secret settings out of pgAudit's entries.
 *
 * A statement that reads or writes rows keeps its values, which tell which record it concerns. Any
 * other loses its strings, since each may be a password, or the body of a function that holds one.
 * PostgreSQL's scanner is not used: it raises errors, and pgAudit may cut a text inside a string.
 */
#include "announce.h"

#include "parser/parser.h"

/* pgAudit marks what it removes in the same way. */
#define REDACTED "<REDACTED>"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_"
#define DIGITS "0123456789"

/* The fields of an entry (pgAudit's README, "Format"). */
enum {CLASS_FIELD = 3, COMMAND_FIELD = 4, STATEMENT_FIELD = 7, PARAMETERS_FIELD = 8};

typedef enum {BLANK, WORD, STRING, SIGN} TokenKind;

typedef struct Token
{
	TokenKind	kind;
	const char *start, *end;
} Token;

/* Returns what follows the closing quote. */
static const char *
skip_quoted(const char *text, bool backslashes)
{
	char		quote = *text++;

	for (; *text; text++)
	{
		if ((*text == quote && text[1] == quote) || (backslashes && *text == '\\' && text[1]))
			text++;
		else if (*text == quote)
			return text + 1;
	}
	return text;
}

static const char *
skip_comment(const char *text)
{
	int			depth = 0;

	do
	{
		if (starts_with(text, "/*") || starts_with(text, "*/"))
		{
			depth += *text == '/' ? 1 : -1;
			text++;
		}
		text++;
	} while (*text && depth > 0);
	return text;
}

static const char *
skip_letters(const char *text, const char *allowed)
{
	while (*text && (IS_HIGHBIT_SET(*text) || strchr(allowed, *text)))
		text++;
	return text;
}

/* A word includes its qualifiers and its quoted parts. */
static const char *
skip_word(const char *text)
{
	while (*(text = skip_letters(text, LETTERS DIGITS "$.")) == '"')
		text = skip_quoted(text, false);
	return text;
}

static Token
read_token(const char *text)
{
	const char *tag_end = *text == '$' ? skip_letters(text + 1, LETTERS DIGITS) : text;

	if (starts_with(text, "--"))
		return (Token) {BLANK, text, text + strcspn(text, "\r\n")};
	if (starts_with(text, "/*"))
		return (Token) {BLANK, text, skip_comment(text)};
	if (isspace((unsigned char) *text))
		return (Token) {BLANK, text, text + 1};
	if (*text == '\'')
		return (Token) {STRING, text, skip_quoted(text, !standard_conforming_strings)};
	if (pg_strncasecmp(text, "E'", 2) == 0)
		return (Token) {STRING, text, skip_quoted(text + 1, true)};
	if (*tag_end == '$')
	{
		char	   *tag = pnstrdup(text, tag_end + 1 - text);
		const char *closing = strstr(tag_end + 1, tag);

		return (Token) {STRING, text, closing ? closing + strlen(tag) : text + strlen(text)};
	}
	if (skip_word(text) > text)
		return (Token) {WORD, text, skip_word(text)};
	return (Token) {SIGN, text, *text ? text + 1 : text};
}

/* At the end of the text, the token is empty. */
static Token
skip_blanks(const char *text)
{
	Token		token = read_token(text);

	while (token.kind == BLANK)
		token = read_token(token.end);
	return token;
}

static bool
is(Token token, const char *word)
{
	return token.end - token.start == strlen(word) && pg_strncasecmp(token.start, word, strlen(word)) == 0;
}

/* Whether a value looks like a connection string, a URL or a statement that has a password. */
static bool
holds_password(const char *value)
{
	const char *address = strstr(value, "://");

	for (const char *word = value; (word = strcasestr(word, "password"));)
	{
		word += strlen("password");
		word += strspn(word, " ");
		if (*word && strchr("='%", *word))
			return true;
	}
	return address && address[3 + strcspn(address + 3, "@/ ")] == '@';
}

/* If a SET gives a value to a setting, returns the setting's name, and the first token of the value. */
static bool
read_assignment(Token set, Token *name, Token *value)
{
	Token		sign;

	*name = skip_blanks(set.end);
	if (is(*name, "SESSION") || is(*name, "LOCAL"))
		*name = skip_blanks(name->end);
	sign = skip_blanks(name->end);
	*value = is(*name, "ROLE") && sign.kind == STRING ? sign : skip_blanks(sign.end);
	return is(sign, "=") || is(sign, "TO") || is(*name, "ROLE");
}

/* The settings of applications and extensions have a dot. An auditor must see pgAudit's own. */
static bool
may_be_secret(Token name)
{
	return memchr(name.start, '.', name.end - name.start) && pg_strncasecmp(name.start, "pgaudit.", 8) != 0;
}

static bool
is_set_config(Token token)
{
	return is(token, "set_config") || is(token, "pg_catalog.set_config");
}

/* Whether a statement may pass a secret among its values: it builds SQL, or calls set_config(). */
static bool
may_carry_secret(const char *statement)
{
	for (Token token = skip_blanks(statement); *token.start; token = skip_blanks(token.end))
	{
		char	   *value;
		Token		first;

		if (is_set_config(token))
			return true;
		if (token.kind != STRING)
			continue;
		value = pnstrdup(token.start, token.end - token.start);
		first = skip_blanks(*value == '$' ? strchr(value + 1, '$') + 1 : strchr(value, '\'') + 1);
		if (holds_password(value) || is(first, "ALTER") || is(first, "CREATE") || is(first, "SET"))
			return true;
	}
	return false;
}

/* Removes every string, except the names of settings and the values of PostgreSQL's own. */
static char *
redact(const char *statement)
{
	StringInfo	kept = makeStringInfo();
	const char *secret_value = NULL, *plain_value = NULL;

	for (Token token = read_token(statement); *token.start; token = read_token(token.end))
	{
		Token		name, value;
		bool		hidden = false;

		if (is_set_config(token))
			plain_value = skip_blanks(skip_blanks(token.end).end).start;
		else if (is(token, "SET") && read_assignment(token, &name, &value))
		{
			if (may_be_secret(name))
				secret_value = value.start;
			else
				plain_value = value.start;
		}
		/* Such a value needs no quotes, and may have a sign. */
		if (token.start == secret_value && token.kind == SIGN)
			secret_value = skip_blanks(token.end).start;
		else if (token.start == secret_value)
			hidden = true;
		else if (token.kind == STRING && token.start == plain_value)
			hidden = holds_password(pnstrdup(token.start, token.end - token.start));
		else
			hidden = token.kind == STRING;

		if (hidden)
			appendStringInfoString(kept, REDACTED);
		else
			appendBinaryStringInfo(kept, token.start, token.end - token.start);
	}
	return kept->data;
}

static bool
concerns_rows(const char *class, const char *statement)
{
	Token		first = skip_blanks(statement);

	if (is(first, "DO") || is(first, "SET") || is(first, "ALTER") || may_carry_secret(statement))
		return false;
	/* The prepared statement has its own entry, with these values as its parameters. */
	if (is(first, "EXECUTE"))
		return false;
	/* CREATE TABLE AS also has an entry for what it reads. */
	if (strcmp(class, "READ") == 0 || strcmp(class, "WRITE") == 0)
		return true;
	return strcmp(class, "DDL") != 0 && strcmp(class, "ROLE") != 0 && !is(first, "CREATE");
}

/* Returns the CSV field that starts here, and moves to the comma or the end that follows it. */
static char *
read_field(const char **text)
{
	const char *start = *text;
	StringInfo	field = makeStringInfo();

	if (*start != '"')
	{
		*text += strcspn(start, ",");
		return pnstrdup(start, *text - start);
	}
	*text = skip_quoted(start, false);
	for (const char *letter = start + 1; letter < *text - 1; letter += *letter == '"' ? 2 : 1)
		appendStringInfoCharMacro(field, *letter);
	return field->data;
}

static void
append_field(StringInfo entry, const char *field)
{
	if (!strpbrk(field, ",\"\r\n"))
	{
		appendStringInfoString(entry, field);
		return;
	}
	appendStringInfoChar(entry, '"');
	for (; *field; field++)
	{
		if (*field == '"')
			appendStringInfoChar(entry, '"');
		appendStringInfoCharMacro(entry, *field);
	}
	appendStringInfoChar(entry, '"');
}

char *
without_secrets(const char *entry)
{
	StringInfo	kept = makeStringInfo();
	const char *class = "";
	bool		keeps_values = false;

	for (int rank = 0;; rank++)
	{
		char	   *field = read_field(&entry);

		if (rank == CLASS_FIELD)
			class = field;
		else if (rank == COMMAND_FIELD && auditing_truncate)
			field = "TRUNCATE TABLE";	/* audited.c presents it as a DELETE */
		else if (rank == STATEMENT_FIELD)
		{
			keeps_values = concerns_rows(class, field);
			field = keeps_values ? field : redact(field);
		}
		else if (rank == PARAMETERS_FIELD && strcmp(field, "<none>") != 0 &&
				 (!keeps_values || holds_password(field)))
			field = REDACTED;
		append_field(kept, field);
		if (*entry != ',')
			return kept->data;
		appendStringInfoChar(kept, *entry++);
	}
}
