"""The kinds of audit events that `invoke trace --kind` accepts; kept apart so help loads fast."""

# KINDS has pgAudit's classes (its README, "pgaudit.log"); REFUSAL is for PostgreSQL's refusals.
KINDS = {
    "READ": "lecture",
    "WRITE": "écriture",
    "ROLE": "droit",
    "DDL": "définition",
    "FUNCTION": "fonction",
    "MISC": "autre",
}
REFUSAL = "refus"
