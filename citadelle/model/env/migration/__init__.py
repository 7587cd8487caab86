"""Convert a site's folder from an earlier format: in memory by `read`, on disk by `write`.

No other code knows those formats. `steps.STEPS` lists what a conversion does, and
`kept_files` reads the files that it does not rewrite.
"""

from citadelle.model.env.migration.folder import Folder, Note, describe
from citadelle.model.env.migration.reading import convert, databases_text, is_needed, read
from citadelle.model.env.migration.writing import mark_applied, pending, recode_former, write

__all__ = [
    "Folder",
    "Note",
    "convert",
    "databases_text",
    "describe",
    "is_needed",
    "mark_applied",
    "pending",
    "read",
    "recode_former",
    "write",
]
