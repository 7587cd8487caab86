"""Find the operations that are in progress, and refuse the steps that they block.

A long operation leaves a marker until it ends, so a marker means that the operation is either
running or was interrupted. There are eight markers:

=========== ================================================================
takeover    ``build/secours.json`` (`dr_state`)
upgrade     ``build/version.json`` (`upgrade_state`)
rotation    ``build/rotation.env``, which holds the old passwords
replacement ``build/remplacement``, which holds the next ``compose.env``
maintenance a key in etcd (`maintenance_state`)
restore     a file beside the data of the next primary (`restore_state`)
load        a row of ``citadelle.loaded`` on the primary (`load_state`)
swap        the container of the restored copy, labelled with ``--base``
=========== ================================================================
"""

from citadelle.observe.operations.blocking import Kind, Step
from citadelle.observe.operations.markers import (
    Operation,
    check,
    in_progress,
    needs_full_replacement,
    set_aside,
    unconfirmed,
)

__all__ = [
    "Kind",
    "Operation",
    "Step",
    "check",
    "in_progress",
    "needs_full_replacement",
    "set_aside",
    "unconfirmed",
]
