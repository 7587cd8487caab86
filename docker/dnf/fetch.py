"""Resolve, download, verify and index RPMs with dnf, rpmkeys and createrepo_c.

The request comes as JSON on standard input (citadelle/airgap/rpms/dnf.py). The chosen packages, or
the error, go as JSON to standard output; dnf's progress goes to standard error.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import dnf
import gpg
from dnf.cli.progress import MultiFileProgressMeter
from dnf.package import Package

# These hold the empty install root, the pinned keys, and an rpm database for each key.
HOST, KEYS, TRUST = (Path("/tmp", name) for name in ("hote", "cles", "rpm"))  # noqa: S108
PACKAGES = "paquets"
# Room for the repository's index and file system overhead, in bytes.
MARGIN = 16 * 1024 * 1024
KEY_BLOCK = rb"-----BEGIN PGP PUBLIC KEY BLOCK-----.*?-----END PGP PUBLIC KEY BLOCK-----"
# This is what `dnf module disable` writes; dnf ignores the file if a line is missing.
DISABLED_MODULE = "[{name}]\nname={name}\nstate=disabled\nstream=\nprofiles=\n"
# Opens a module's stream to the hosts that read the produced repository.
DEFAULT_STREAM = """---
document: modulemd-defaults
version: 1
data:
  module: {name}
  stream: "{stream}"
  profiles: {{}}
...
"""
REACH = "Vérifiez l'adresse dans depots.yml ; derrière un proxy : HTTPS_PROXY, SSL_CERT_FILE."
# This gives the operator a cause and advice for each class of dnf error, the most specific first.
ADVICE = {
    dnf.exceptions.RepoError: (
        "Dépôt illisible, ou index non prouvé",
        f"{REACH} S'il ne signe pas son index : repo_gpgcheck: false.",
    ),
    dnf.exceptions.DepsolveError: (
        "Ces paquets ne peuvent pas être installés ensemble",
        "Ajoutez le dépôt qui manque dans depots.yml, ou corrigez paquets.yml.",
    ),
    dnf.exceptions.Error: (
        "Téléchargement incomplet",
        "Relancez la même commande : ce qui est là est gardé. Si cela persiste, changez de miroir.",
    ),
}


class RefusedError(Exception):
    """An error whose message is shown to the operator."""


def main() -> None:
    """Answer one request."""
    asked = json.load(sys.stdin, object_hook=lambda found: SimpleNamespace(**found))
    try:
        answer = fetch(asked)
    except dnf.exceptions.Error as error:
        what, advice = next(ADVICE[kind] for kind in ADVICE if isinstance(error, kind))
        answer = {"error": f"{what} :\n  {str(error).strip()}\n{advice}"}
    except (RefusedError, OSError) as error:
        answer = {"error": str(error)}
    json.dump(answer, sys.stdout)


def fetch(asked: SimpleNamespace) -> dict[str, object]:
    """Choose the packages and, if there is a folder for them, make a repository there."""
    progress = MultiFileProgressMeter()
    progress.isatty = asked.terminal
    KEYS.mkdir()
    base = empty_host(asked)
    for one in asked.repositories:
        add_repository(base, one).set_progress_bar(progress)
    base.fill_sack(load_system_repo=False)
    absent = request(base, asked)
    base.resolve()
    chosen = sorted(base.transaction.install_set)
    if asked.folder:
        download(base, chosen, Path(asked.folder), progress)
        keys = {one.name: one.key.name for one in asked.repositories if one.gpgcheck}
        for package in chosen:
            prove(base, package, keys.get(package.reponame))
        index(base, chosen, Path(asked.folder))
    return {"packages": [describe(package) for package in chosen], "absent": absent}


def empty_host(asked: SimpleNamespace) -> dnf.Base:
    """Return dnf as it would be on a host of the target that has no package yet."""
    base = dnf.Base()
    base.conf.installroot = base.conf.persistdir = base.conf.logdir = str(HOST)
    base.conf.cachedir = asked.cache
    base.conf.substitutions.update(arch=asked.arch, releasever=asked.el)
    base.conf.module_platform_id = f"platform:el{asked.el}"
    base.conf.optional_metadata_types = ["filelists"]  # a package may need any file of another
    base.conf.install_weak_deps = False
    modules = HOST / "etc/dnf/modules.d"
    modules.mkdir(parents=True)
    for name in asked.disabled_modules:
        (modules / f"{name}.module").write_text(DISABLED_MODULE.format(name=name))
    return base


def add_repository(base: dnf.Base, one: SimpleNamespace) -> dnf.repo.Repo:
    """Add a repository with the key that signs it."""
    found = base.repos.add_new_repo(
        *(one.name, base.conf, [one.url]),
        priority=one.priority,
        excludepkgs=[*one.excluded, "*.i686"],  # x86_64 repositories have some; a server wants none
        metadata_expire=0,  # the index is asked for each time, the rest when it has changed
        **dict(zip(("username", "password"), one.login or (), strict=False)),
    )
    if one.key is not None:
        same_host = urlsplit(one.url).netloc == urlsplit(one.key.source).netloc
        found.gpgkey = [pin(base, one.key, found if same_host else None).as_uri()]
        found.repo_gpgcheck = one.repo_gpgcheck
        # dnf would still trust the keys that it cached earlier, even if they are no longer pinned.
        shutil.rmtree(Path(found._repo.getCachedir(), "pubring"), ignore_errors=True)
    return found


def pin(base: dnf.Base, key: SimpleNamespace, mirror: dnf.repo.Repo | None) -> Path:
    """Import only the keys with pinned fingerprints from a publisher's key file.

    The download uses the login of ``mirror`` when the file is hosted there.
    """
    path = KEYS / f"RPM-GPG-KEY-{key.name}"
    if path.exists():
        return path
    try:
        with base.urlopen(key.source, mirror) as file:
            blocks = re.findall(KEY_BLOCK, file.read(), re.DOTALL)
    except OSError as error:
        raise RefusedError(f"Clé {key.name} illisible : {error}. {REACH}") from None
    ring = gpg.Context(armor=True, home_dir=tempfile.mkdtemp())
    for block in blocks:
        # Keys are imported one by one: GnuPG rejects a whole file if one is too new (Rocky 10).
        with contextlib.suppress(gpg.errors.GpgError):
            ring.key_import(block)
    found = [ring.key_export(fingerprint) for fingerprint in key.fingerprints]
    if None in found:
        held = ", ".join(one.fpr for one in ring.keylist()) or "aucune"
        raise RefusedError(
            f"Clé {key.name} ({key.source}) : empreinte attendue {', '.join(key.fingerprints)}, "
            f"trouvée {held}. Refusée : comparez avec l'empreinte publiée par l'éditeur, sur un "
            "autre canal, avant de changer depots.yml."
        )
    path.write_bytes(b"".join(found))
    run("rpmkeys", f"--dbpath={TRUST / key.name}", "--import", path)
    return path


def request(base: dnf.Base, asked: SimpleNamespace) -> list[str]:
    """Ask for each package; return the optional ones that no repository has."""
    absent = []
    for one in asked.packages:
        try:
            base.install(one.package)
        except dnf.exceptions.MarkingError:
            absent.append(one)
    missing = "".join(f"\n  {one.package} (rôle {one.role})" for one in absent if not one.optional)
    if missing:
        read = ", ".join(one.name for one in asked.repositories)
        raise RefusedError(
            f"Aucun dépôt n'a ces paquets :{missing}\nDépôts lus : {read}. Corrigez le nom ou la "
            "version dans paquets.yml, ajoutez un dépôt dans depots.yml, ou mettez "
            "facultatif: true."
        )
    return [one.package for one in absent]


def describe(package: Package) -> dict[str, object]:
    """Return what the operator's lists say of a package."""
    kind, digest = package.returnIdSum()
    return {
        "name": package.name,
        "evr": f"{package.epoch}:{package.version}-{package.release}",
        "arch": package.arch,
        "file": file_name(package),
        "size": package.downloadsize,
        "checksum": f"{kind}:{digest}",
        "repository": package.reponame,
        "url": package.remote_location(),
    }


def file_name(package: Package) -> str:
    """Return a package's name on the disk; a repository may have folders of its own."""
    return Path(package.location).name


def download(
    base: dnf.Base, chosen: Sequence[Package], folder: Path, progress: MultiFileProgressMeter
) -> None:
    """Download the missing or corrupt packages, after removing the old index."""
    target = folder / PACKAGES
    clean(folder, {file_name(one) for one in chosen})
    size = MARGIN + sum(
        one.downloadsize for one in chosen if not (target / file_name(one)).exists()
    )
    free = shutil.disk_usage(target).free
    if size > free:
        raise RefusedError(
            f"Disque plein : {size / 1e6:.0f} Mo à écrire dans {folder}, {free / 1e6:.0f} Mo "
            "libres. Libérez de la place ou choisissez un autre dossier (--to), puis relancez."
        )
    base.conf.destdir = str(target)
    for repository in base.repos.iter_enabled():
        repository.pkgdir = str(target)
    base.download_packages(chosen, progress)


def clean(folder: Path, kept: set[str]) -> None:
    """Delete an earlier repository's index, and its packages that are no longer chosen."""
    for path in folder.iterdir():
        if path.is_file():
            path.unlink()
        elif path.name != PACKAGES:
            shutil.rmtree(path)
    (folder / PACKAGES).mkdir(exist_ok=True)
    for path in (folder / PACKAGES).iterdir():
        if path.name not in kept:
            path.unlink()


def prove(base: dnf.Base, package: Package, key: str | None) -> None:
    """Refuse a file that is another package, or that the repository's pinned key has not signed."""
    path = Path(base.conf.destdir, file_name(package))
    found = base.sack.add_cmdline_package(str(path))
    reason = "" if str(found) == str(package) else f"il contient en fait {found}"
    if key is not None and not reason:
        reason = unsigned(path, key)
    if reason:
        path.unlink()
        raise RefusedError(
            f"{path.name} (dépôt {package.reponame}) refusé et effacé : {reason}. Ne l'installez "
            "pas ; prévenez l'éditeur du dépôt, ou changez de miroir dans depots.yml."
        )


def unsigned(path: Path, key: str) -> str:
    """Return why a file is not validly signed by a pinned key; empty when it is."""
    options = (f"--dbpath={TRUST / key}", "--define=_pkgverify_level all", "--verbose")
    argv = ("rpmkeys", *options, "--checksig", path)
    result = subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=False)
    said = (line.strip() for line in result.stdout.splitlines()[1:] if not line.endswith(": OK"))
    # If rpmkeys fails without any output, the package is still unverified.
    return next(said, f"rpmkeys a rendu le code {result.returncode}" if result.returncode else "")


def index(base: dnf.Base, chosen: Sequence[Package], folder: Path) -> None:
    """Make a repository of the folder. The same packages give the same bytes."""
    for one in chosen:
        os.utime(Path(base.conf.destdir, file_name(one)), (one.buildtime, one.buildtime))
    if modules := streams(base, chosen):
        (folder / "modules.yaml").write_text(modules, encoding="utf-8")
    shutil.copytree(KEYS, folder / KEYS.name)
    options = ["--no-database", "--general-compress-type=gz"]  # EL 8 reads no zstd
    options += [f"--revision={max(one.buildtime for one in chosen)}", "--set-timestamp-to-revision"]
    run("createrepo_c", "--quiet", *options, folder)


def streams(base: dnf.Base, chosen: Sequence[Package]) -> str:
    """Return the module streams of the packages: dnf refuses a modular package without its own."""
    known = base._moduleContainer
    names = {f"{one.name}-{one.epoch}:{one.version}-{one.release}.{one.arch}" for one in chosen}
    return "".join(
        one.getYaml()
        + DEFAULT_STREAM.format(name=one.getName(), stream=known.getDefaultStream(one.getName()))
        for one in known.getModulePackages()
        if known.isEnabled(one) and names & set(one.getArtifacts())
    )


def run(*argv: str | Path) -> None:
    """Run a tool, with its error messages going to the terminal."""
    if subprocess.run(argv, check=False).returncode:
        raise RefusedError(f"{argv[0]} a échoué (message ci-dessus).")


if __name__ == "__main__":
    main()
