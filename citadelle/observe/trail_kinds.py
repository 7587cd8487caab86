"""The kinds of audit events that `invoke trace --kind` accepts; kept apart so help loads fast."""

# KINDS has pgAudit's classes (its README, "pgaudit.log"). REFUSAL is for the refusals of any entry,
# and LOGIN for its logins, which are so many that they are listed only on request.
KINDS = {
    "READ": "lecture",
    "WRITE": "écriture",
    "ROLE": "droit",
    "DDL": "définition",
    "FUNCTION": "fonction",
    "MISC": "autre",
}
REFUSAL, LOGIN = "refus", "connexion"
READ, WRITE, CALL = KINDS["READ"], KINDS["WRITE"], KINDS["FUNCTION"]
