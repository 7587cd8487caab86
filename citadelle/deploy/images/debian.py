"""Provide the base image: the one that .env names, or else one built from Debian packages."""

from __future__ import annotations

import functools
import hashlib
import os
import re
import shutil
import ssl
import stat
import subprocess
import tempfile
from pathlib import Path

from citadelle.base.environment import proxy_advice
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, warn
from citadelle.base.workspace import ROOT, SITE
from citadelle.clients import engine
from citadelle.model.settings import Settings

SUITE = "trixie"
# A registry that does not answer must not hold the build up.
PULL_SECONDS = 120
KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
SHARED_FOLDER = Path("/var/tmp")  # noqa: S108  # mmdebstrap makes a folder of its own there
# Documentation is left out, except each package's licence, which must ship with the images.
DOCUMENTS = (
    "path-exclude=/usr/share/man/*",
    "path-exclude=/usr/share/doc/*",
    "path-include=/usr/share/doc/*/copyright",
)
# The label that names the image to which the site's mirrors were added.
ORIGIN_LABEL = "base-origin"
# Where Debian and RHEL keep the certificate authorities that the machine trusts.
AUTHORITIES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt")
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")
_PULL_CAUSES = {
    "x509": "le moteur ne reconnaît pas le certificat du registre ou du proxy",
    "proxyconnect|Proxy Authentication": "le proxy du moteur refuse la connexion",
    "toomanyrequests": "le registre limite les téléchargements, voir « docker login »",
    "manifest unknown|not found": "introuvable dans son registre",
    "unauthorized|denied|Forbidden": "accès refusé, voir « docker login »",
    "dial tcp|[Tt]imeout|deadline|n'a pas fini": (
        "registre injoignable ; un proxy se règle dans le service docker, pas dans le shell"
    ),
}
PASSWORD_CHECK = ROOT / "docker" / "apt" / "refuse-passwords"
# The instructions that install each file. Debian's image has no certificate authority.
_INSTRUCTIONS = {
    PASSWORD_CHECK.name: f"""
COPY {PASSWORD_CHECK.name} /usr/local/sbin/
RUN sh /usr/local/sbin/{PASSWORD_CHECK.name}
""",
    "sources.list": """
COPY sources.list /etc/apt/
RUN rm -f /etc/apt/sources.list.d/debian.sources
""",
    "authorities.crt": f"""
COPY authorities.crt /etc/apt/
RUN if [ -f {AUTHORITIES[0]} ]; then cat {AUTHORITIES[0]} >> /etc/apt/authorities.crt; fi \\
 && echo 'Acquire::https::CaInfo "/etc/apt/authorities.crt";' > /etc/apt/apt.conf.d/authorities
""",
}


def base_image(settings: Settings) -> str:
    """Return the name or identifier of the image to build upon.

    Raises:
        CitadelleError: when it is absent and can be neither pulled nor built here, or when its
            mirror has a password.
    """
    if _present(settings.base_image) or _pulled(settings.base_image):
        _warn_if_unpinned(settings.base_image)
        return _with_mirrors(settings)
    lines = _image_sources(settings)
    recipe = hashlib.sha256("\n".join([*lines, *DOCUMENTS]).encode()).hexdigest()[:12]
    image = f"citadelle-base:{SUITE}-{recipe}"
    if not _present(image):
        _make(image, lines)
    return image


def _with_mirrors(settings: Settings) -> str:
    """Return BASE_IMAGE, or an image derived from it whose apt can use the mirrors of .env."""
    base, contents = settings.base_image, _apt_files(settings)
    if not contents:
        return base
    # A password in the sources that are replaced here would stay in a lower layer.
    contents = {PASSWORD_CHECK.name: PASSWORD_CHECK.read_text(encoding="utf-8"), **contents}
    contents["Dockerfile"] = f"FROM {base}" + "".join(_INSTRUCTIONS[name] for name in contents)
    recipe = "".join([engine.images.get(base).id, *contents.values()])
    image = f"citadelle-base:{SUITE}-{hashlib.sha256(recipe.encode()).hexdigest()[:12]}"
    if not _present(image):
        with tempfile.TemporaryDirectory() as scratch:
            for name, text in contents.items():
                Path(scratch, name).write_text(text, encoding="utf-8")
                Path(scratch, name).chmod(0o644)
            engine.images.build(Path(scratch), image, labels={ORIGIN_LABEL: identity(base)})
    return image


def _apt_files(settings: Settings) -> dict[str, str]:
    """Return the files that apt needs for the mirrors of .env, by name."""
    lines = _image_sources(settings) if settings.debian_mirror else []
    listing = "".join(f"{line}\n" for line in lines)
    found = {"sources.list": listing} if listing else {}
    if "https://" in listing + settings.debian_testing_mirror:
        found["authorities.crt"] = _authorities()
    return found


def _image_sources(settings: Settings) -> list[str]:
    """Return the lines of an image's sources.list, or refuse a mirror that has a password.

    Without BuildKit, a build has no way to read a secret that the image does not keep.
    """
    lines = sources(settings)
    if not any("@" in line for line in lines):
        return lines
    subject = "DEBIAN_MIRROR" if settings.debian_mirror else "Le miroir Debian de cette machine"
    raise CitadelleError(
        f"{subject} porte un compte, dont le mot de passe resterait dans les images et les "
        "bundles. Donnez une adresse sans compte par « invoke secrets.set DEBIAN_MIRROR », puis "
        "relancez : celle d'un miroir que ce poste lit librement, ou d'un relais qui s'authentifie "
        "à sa place (docs/airgap.md, « Miroir de l'entreprise »)."
    )


def _authorities() -> str:
    """Return the certificates that this machine trusts, and nothing else that their file holds."""
    for name in (ssl.get_default_verify_paths().cafile, *AUTHORITIES):
        if name and Path(name).is_file():
            text = Path(name).read_text(encoding="utf-8", errors="replace")
            return "".join(f"{one}\n" for one in _CERTIFICATE.findall(text))
    return ""


def identity(image: str) -> str:
    """Return an image as ``name@sha256:...``: its registry's digest, or else the engine's own."""
    found = engine.images.get(image)
    if origin := found.labels.get(ORIGIN_LABEL):
        return origin
    return next(iter(found.registry_digests), f"{image}@{found.id}")


def _warn_if_unpinned(image: str) -> None:
    """Suggest pinning the image by digest, unless it is pinned or came from no registry."""
    if "@" not in image and engine.images.get(image).registry_digests:
        warn(
            f"{image} peut désigner demain une autre image. Pour garder celle-ci, "
            f"dans .env : BASE_IMAGE={identity(image)}"
        )


def _present(image: str) -> bool:
    try:
        engine.images.get(image)
    except CitadelleError:
        return False
    return True


@functools.cache
def _pulled(image: str) -> bool:
    """Try once in a command to download an image, and say why it failed."""
    try:
        engine.images.pull(image, PULL_SECONDS)
    except CitadelleError as error:
        console.print(plain(f"    {image} : {pull_failure(str(error))}"), soft_wrap=True)
        console.print("    La base sera faite de paquets Debian.")
        return False
    return True


def pull_failure(error: str) -> str:
    """Return, in French, the cause of a failed pull, followed by the engine's own words."""
    causes = (cause for words, cause in _PULL_CAUSES.items() if re.search(words, error))
    return f"{next(causes, 'téléchargement impossible')} ({error.rpartition('daemon: ')[2]})"


def sources(settings: Settings, suite: str = SUITE, options: str = "") -> list[str]:
    """Return the lines of sources.list, for the mirror in .env or else this machine's mirror.

    ``options`` goes between brackets on each line (sources.list(5)).

    Raises:
        CitadelleError: when no Debian mirror is known.
    """
    own = _mirrors()
    if settings.debian_mirror:
        base = settings.debian_mirror.rstrip("/")
        security = own.get("Debian-Security", "")
        # A container cannot read this machine's files, and must not get its password.
        if not security.startswith("http") or "@" in security:
            security = f"{base}-security/"
        own = {"Debian": base, "Debian-Security": security}
    if "Debian" not in own:
        raise CitadelleError(
            f"L'image de base {settings.base_image} manque et aucun miroir Debian n'est "
            "connu ici : renseignez BASE_IMAGE (image chargée) ou DEBIAN_MIRROR dans .env."
        )
    # Where each suite lies on a mirror: the archive itself, its updates, the security archive.
    suites = {"Debian": (suite, f"{suite}-updates"), "Debian-Security": (f"{suite}-security",)}
    start = f"deb [{options}]" if options else "deb"
    return [
        f"{start} {own[label]} {name} main"
        for label, names in suites.items()
        if label in own
        for name in names
    ]


def _mirrors() -> dict[str, str]:
    """Return the URI of each Debian archive that this machine's apt already uses."""
    if shutil.which("apt-get") is None:
        return {}
    argv = ["apt-get", "indextargets", "--format", "$(LABEL)|$(REPO_URI)", "Created-By: Packages"]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    rows = [line.partition("|") for line in result.stdout.splitlines()]
    return {label: uri for label, _, uri in reversed(rows)}


def _is_private(folder: Path) -> bool:
    """Tell whether a folder is closed to the other UIDs that mmdebstrap takes without root."""
    modes = (one.stat().st_mode for one in folder.parents)
    is_reachable = all(mode & stat.S_IXOTH for mode in modes)
    is_writable = folder.is_dir() and folder.stat().st_mode & stat.S_IWOTH
    return os.geteuid() != 0 and not (is_reachable and is_writable)


def _executable_folder() -> Path:
    """Return a folder where mmdebstrap can execute files: a hardened /tmp is noexec."""
    folders = (Path(tempfile.gettempdir()), SITE / "build")
    for folder in sorted((*folders, SHARED_FOLDER), key=_is_private):
        folder.mkdir(exist_ok=True)
        if not os.statvfs(folder).f_flag & os.ST_NOEXEC:
            return folder
    raise CitadelleError(
        f"L'image de base ne peut se construire ni dans {folders[0]} ni dans {folders[1]}, montés "
        "en noexec : donnez un autre dossier dans TMPDIR."
    )


def _make(image: str, lines: list[str]) -> None:
    maker = shutil.which("mmdebstrap")
    if maker is None:
        raise CitadelleError(
            "mmdebstrap manque pour construire l'image de base : lancez "
            "« scripts/install_local_tools.sh --engine », ou donnez BASE_IMAGE dans .env."
        )
    with tempfile.TemporaryDirectory() as scratch:
        archive = Path(scratch) / "base.tar"
        argv = [maker, "--quiet", "--variant=minbase", "--include=ca-certificates"]
        argv += [f"--keyring={KEYRING}", *(f"--dpkgopt={option}" for option in DOCUMENTS)]
        argv.append("--dpkgopt=force-unsafe-io")  # an unfinished image is discarded
        # The build of the images warns of an expired index (package_source.py).
        argv += ['--aptopt=Acquire::Check-Valid-Until "false"', SUITE, str(archive), "-"]
        env = {**os.environ, "TMPDIR": str(_executable_folder())}
        result = subprocess.run(  # a failure is reported below, with mmdebstrap's words
            argv, input="\n".join(lines), env=env, capture_output=True, text=True, check=False
        )
        if result.returncode:
            errors = "\n".join(result.stderr.strip().splitlines()[-engine.ERROR_LINES :])
            cause = "miroir joignable ?"
            if os.geteuid() != 0 and not shutil.which("newuidmap"):
                cause = "sans root, il lui faut « sudo apt-get install uidmap »"
            raise CitadelleError(
                f"mmdebstrap a échoué ({cause}) : {errors}\n{proxy_advice()}".rstrip()
            )
        engine.images.create(image, archive, base=image.partition(":")[2])
