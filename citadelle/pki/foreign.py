"""Certificates that somebody put by hand among Citadelle's own: nothing writes over them."""

from __future__ import annotations

from collections.abc import Iterable

from cryptography.x509.oid import NameOID

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.pki import chains, store

# How the name of each authority that Citadelle makes begins (checks.authority_name).
OURS = "Citadelle "


def among(home: Home, wanted: Iterable[tuple[str, str]]) -> dict[tuple[str, str], str]:
    """Return, by plane and name, what to tell of the files that another authority signed."""
    return {
        (plane, name): (
            f"{store.directory(home, plane)}/{name}.crt vient d'une autre autorité ({signer}) : il "
            "n'est ni livré ni écrasé. Sortez-le de ce dossier, puis « invoke certs » ; pour "
            "l'autorité du site, « invoke certs.request »."
        )
        for plane, name in wanted
        if (signer := _stranger(home, plane, name))
    }


def refuse(home: Home, wanted: Iterable[tuple[str, str]]) -> None:
    """Raise CitadelleError when one of these files is such a one."""
    if found := among(home, wanted):
        raise CitadelleError("\n".join([*found.values(), "Rien n'a été écrit."]))


def _stranger(home: Home, plane: str, name: str) -> str | None:
    try:
        found = chains.parse((home.pki / plane / f"{name}.crt").read_bytes())
    except (OSError, ValueError):  # absent or damaged: nothing to keep
        return None
    for certificate in found:
        names = certificate.issuer.get_attributes_for_oid(NameOID.COMMON_NAME)
        if not any(str(one.value).startswith(OURS) for one in names):
            return certificate.issuer.rfc4514_string() or "(vide)"
    return None
