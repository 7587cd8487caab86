"""Detect certificates of another CA that were copied among Citadelle's; they are never replaced."""

from __future__ import annotations

from collections.abc import Iterable

from cryptography.x509.oid import NameOID

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.pki import chains, store

# The name of every CA that Citadelle creates starts with this (see `authority_name`).
CA_NAME_PREFIX = "Citadelle "


def foreign_certificates(
    home: Home, wanted: Iterable[tuple[str, str]]
) -> dict[tuple[str, str], str]:
    """Return a French message, by plane and name, for each file that another CA signed."""
    return {
        (plane, name): (
            f"{store.directory(home, plane)}/{name}.crt vient d'une autre autorité ({signer}) : il "
            "n'est ni livré ni écrasé. Sortez-le de ce dossier, puis « invoke certs » ; pour "
            "l'autorité du site, « invoke certs.request »."
        )
        for plane, name in wanted
        if (signer := _foreign_issuer(home, plane, name))
    }


def refuse_foreign(home: Home, wanted: Iterable[tuple[str, str]]) -> None:
    """Raise CitadelleError if another CA signed one of these files."""
    if found := foreign_certificates(home, wanted):
        raise CitadelleError("\n".join([*found.values(), "Rien n'a été écrit."]))


def _foreign_issuer(home: Home, plane: str, name: str) -> str | None:
    try:
        found = chains.parse((home.pki / plane / f"{name}.crt").read_bytes())
    except (OSError, ValueError):  # absent or damaged: nothing to keep
        return None
    for certificate in found:
        names = certificate.issuer.get_attributes_for_oid(NameOID.COMMON_NAME)
        if not any(str(one.value).startswith(CA_NAME_PREFIX) for one in names):
            return certificate.issuer.rfc4514_string() or "(vide)"
    return None
