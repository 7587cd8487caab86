"""Test the hardening that test servers cannot exercise, as they have no kernel or proxy."""

import hashlib
import os
import subprocess

import pytest

from citadelle.apply.plan import maintenance_plan
from citadelle.audit.controls import known_limits
from citadelle.machines import survey
from citadelle.model.topology import Topology, credentials, inventory
from tests.several import SEVERAL
from tests.unit import factory


@pytest.mark.parametrize(
    ("facts", "said"),
    [
        ({"modules_disabled": ["1"], "unloaded": ["nft_ct"]}, "/etc/modules-load.d/"),
        ({"absent": ["xt_addrtype"]}, "kernel-modules-extra"),
        ({"banned": ["/etc/modprobe.d/c.conf:3:install overlay /bin/false"]}, "c.conf, ligne 3"),
        ({"modules_disabled": ["0"], "unloaded": ["nft_ct"]}, None),
        ({"modules_disabled": ["1"]}, None),
    ],
)
def test_only_an_unloadable_required_module_blocks(facts, said):
    """A machine is refused only if a required module cannot be loaded."""
    assert [said in one for one in survey.hardening_blockers(facts)] == [True] * bool(said)


@pytest.mark.parametrize(
    ("devices", "encrypted"),
    [
        ({".": "CRYPT-LUKS2-1"}, True),
        ({".": "LVM-1", "slaves/a": "CRYPT-LUKS2-1", "slaves/b/slaves/c": "CRYPT-PLAIN-1"}, True),
        ({".": "LVM-1", "slaves/a": "CRYPT-LUKS2-1", "slaves/b": ""}, False),
        ({".": "CRYPT-INTEGRITY-1"}, False),
        ({}, False),
    ],
)
def test_disk_is_encrypted_only_if_every_branch_is(tmp_path, devices, encrypted):
    """A disk counts as encrypted only if every branch below it in sysfs is encrypted."""
    number = tmp_path.stat().st_dev
    for place, uuid in devices.items():
        folder = tmp_path / f"dev/block/{os.major(number)}:{os.minor(number)}" / place / "dm"
        folder.mkdir(parents=True)
        (folder / "uuid").write_text(uuid)

    said = subprocess.check_output(
        ["sh", "-c", known_limits.LIST_UNENCRYPTED, "sh", tmp_path, tmp_path]
    )

    assert (not said) == encrypted


def test_digest_is_that_of_earlier_releases():
    """They took it from hashlib, which has no scrypt in FIPS mode."""
    s = factory.CLUSTER.settings
    secret, salt = s.backup_key.reveal().encode(), s.cluster_name.encode()
    former = hashlib.scrypt(secret, salt=salt, n=2**14, r=8, p=1, dklen=16)

    assert credentials.digest(s, "BACKUP_KEY") == former.hex()


@pytest.mark.parametrize(
    ("removed", "said"),
    [
        ("etcd3: {}, ", ["etcd perdrait son quorum"]),
        ("pgbouncer2: {}, ", ["elle porte le seul PgBouncer"]),
        ("", []),
    ],
)
def test_machine_that_cannot_be_drained(removed, said):
    """The refusal names the service that the cluster would lose."""
    topology = Topology(factory.CLUSTER.settings, inventory.parse(SEVERAL.replace(removed, "")))

    assert [*maintenance_plan.refusals(topology, "srv1")] == said
