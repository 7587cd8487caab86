"""The steps that need something beside the cluster: a server, an authority, a disk or images."""

import os
import shutil
from datetime import UTC, datetime

from citadelle.clients import engine
from citadelle.deploy import images
from tests import operator
from tests.current import _former
from tests.life._model import Database
from tests.life._steps import SLOW, VERY_SLOW, free_names, step, take_password, when

STEPS_TABLE = "CREATE TABLE steps (number int PRIMARY KEY);"
DISKS = {"pg1": ("data", "wal"), "pg3": ("data",), "etcd3": ("data",), "backup1": ("repository",)}


@step(VERY_SLOW, free_names)
def db_import(site, model, name):
    """The former server has one row before the copy, and writes another during it."""
    with _former.running(site.cluster) as former:
        former.sql(STEPS_TABLE)
        former.sql("INSERT INTO steps VALUES (-1);")
        former.prepare()
        operator.change_env(site.home, IMPORT_ADDRESS=former.address, IMPORT_PORT=str(_former.PORT))
        site.run("up")
        take_password(model, name, site.run("db.add", name, "--owner", name))
        with site.reader().connect("rw", name, name, model.passwords[name]) as link:
            link.execute(STEPS_TABLE)
        begin = ("db.import", name, "--source", _former.DATABASE)
        site.run_interruptibly(*begin, stdin=f"{_former.PASSWORD}\n")
        former.sql("INSERT INTO steps VALUES (-2);")
        site.run("db.import", name, "--finish")
    operator.change_env(site.home, IMPORT_ADDRESS="")
    site.run("up")
    model.add(name, Database(frozenset({-1, -2})))


@step(SLOW)
def toggle_site_authority(site, model):
    if model.site_authority:
        site.run("certs.revert")
    else:
        requests = site.scratch / "demandes"
        shutil.rmtree(requests, ignore_errors=True)
        site.run("certs.request", "--to", str(requests))
        answer = site.authority.pkcs7(site.authority.answer(requests))
        site.run("certs.import", "--file", str(answer))
    site.run_interruptibly("up")
    model.site_authority, model.vault_outdated = not model.site_authority, True


@step(VERY_SLOW, lambda _: [*DISKS] if os.geteuid() == 0 else [])
def toggle_disk(site, model, node):
    """The node moves to a dedicated disk, or back to the engine's storage."""
    model.on_disk ^= {node}
    with site.editing("machines.yml") as contents:
        [machine] = contents["machines"].values()
        if not machine["nodes"][node].pop("disks", None):
            machine["nodes"][node]["disks"] = dict.fromkeys(DISKS[node], str(site.disk(node).path))
    site.run_interruptibly("up")
    site.run("disks.forget", "--yes")
    model.vault_outdated = True


@step(SLOW, lambda m: sorted(m.on_disk & {"pg3", "etcd3"}))
def replace_disk(site, model, node):
    disk = site.disk(node)
    site.docker("stop", *site.cluster.topology.services(node))
    disk.unmount()
    disk.format()
    disk.mount()
    site.run("disks.accept", node, "--yes")
    site.run("up")
    if node.startswith("etcd"):
        site.run("node.rebuild", node, "--yes")


@step(VERY_SLOW, when(lambda m: not m.updated))
def update(site, model):
    """The images of a later edition are already there, as after the installation of a bundle."""
    before, edition = images.current_edition(), f"{datetime.now(UTC):%Y%m%d-%H%M}"
    _copy_images(site, before, edition)
    site.cleanup.callback(_return_to_edition, site.name, site.cluster.topology, before)
    site.run_interruptibly("update")
    model.updated = True
    used = site.docker("inspect --format={{.Config.Image}}", *site.cluster.topology.nodes)
    return [f"{image} still runs" for image in used.decode().split() if edition not in image]


def _copy_images(site, edition, new_edition):
    topology = site.cluster.topology
    for name, new_name in _renamed(site.name, topology, edition, new_edition):
        engine.images.tag(name, new_name)


def _return_to_edition(cluster_name, topology, edition):
    """Give the images their first names again, since the edition belongs to the checkout."""
    if edition != images.current_edition():
        for name, new_name in _renamed(cluster_name, topology, images.current_edition(), edition):
            engine.images.tag(name, new_name)
            engine.images.remove(name)
        images.EDITION.write_text(edition)


def _renamed(cluster_name, topology, edition, new_edition):
    """Yield each image of an edition, with the name that it would have in another."""
    tags, new_tags = images.tags(topology, edition), images.tags(topology, new_edition)
    for name in images.known(f"{cluster_name}/*"):
        tag, new_tag = tags.get(images.stage_of(name)), new_tags.get(images.stage_of(name))
        if images.tag_of(name).partition("-pg")[0] == tag:
            yield name, name.replace(tag, new_tag)
