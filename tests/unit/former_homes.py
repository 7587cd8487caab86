"""Write a site's folder as an earlier release left it, from the samples of ``releases/``."""

from pathlib import Path

import pytest
import yaml

from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.env import env_file, keyring, repository
from citadelle.model.env.encrypted_values import is_secret
from citadelle.model.env.keyring import Keyring

RELEASES = {
    path.stem: yaml.safe_load(path.read_text(encoding="utf-8"))
    for path in sorted(Path(__file__).with_name("releases").glob("*.yml"))
}
FORMAT_1 = RELEASES["c34f391"]
FORMAT_2 = RELEASES["d460831"]
FORMAT_7 = RELEASES["f186b57d"]
FORMAT_9 = RELEASES["91f51f08"]
LAST_RELEASE = RELEASES["9edf1fc9"]

every_release = pytest.mark.parametrize("release", RELEASES.values(), ids=list(RELEASES))


def home_of(release, path, without="", **variables):
    """Return a home as a release deployed it, without the variable named by ``without``."""
    home = Home(path)
    if release is not FORMAT_1:
        env.create_inventory(home)
    lines = [f"{line}\n" for line in release["env"] if not line.startswith(f"{without}=")]
    home.env_file.touch(0o600)
    home.env_file.write_text(env.fill_example("".join(lines), variables))
    for plane in ("server",) if release is FORMAT_1 else ("server", "backup"):
        (home.pki / plane).mkdir(parents=True)
        (home.pki / plane / "ca.crt").touch()
    return home


def encrypt(home, operator):
    """Encrypt the secrets as formats 5 to 9 did, without converting the folder."""
    ring = Keyring((operator.recipient,), ()).with_new_key()
    values = env_file.read(home.env_file).values
    keyring.write(home, ring)
    env.store(home, ring, {name: one for name, one in values.items() if is_secret(name, one)})
    repository.share(home)
