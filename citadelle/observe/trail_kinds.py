"""The kinds of events of the audit trail, as `invoke trace --kind` names them."""

# pgAudit's classes (its README, « pgaudit.log »); then what PostgreSQL itself refuses.
KINDS = {
    "READ": "lecture",
    "WRITE": "écriture",
    "ROLE": "droit",
    "DDL": "définition",
    "FUNCTION": "fonction",
    "MISC": "autre",
}
REFUSAL = "refus"
