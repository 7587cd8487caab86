"""Build the base image, Patroni's wheels and each role's image, or fetch images built elsewhere."""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, redirect_stdout
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from graphlib import TopologicalSorter
from pathlib import Path

from citadelle import pki
from citadelle.base import files
from citadelle.base.call_log import ignoring
from citadelle.base.environment import proxy_advice
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, warn
from citadelle.base.workspace import SITE
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Bind, Confined, Mount, Tmpfs, owned
from citadelle.deploy import containers, images
from citadelle.deploy.images import (
    availability,
    bundle_advice,
    debian,
    freshness,
    indexes,
    naming,
    package_source,
    packages,
    pip_settings,
    shipping,
    testing,
)
from citadelle.deploy.images.dockerfile import Dockerfile
from citadelle.deploy.images.package_source import PackageSource
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import HERE, LocatedName, Machine

# Shared by every cluster of the checkout: wheels hold nothing of a cluster.
WHEELS = SITE / "build" / "wheels" / "patroni"
CONTEXT = SITE / "build" / "images"
# Enough for a slow machine with a slow mirror; a build that takes longer is stuck.
BUILD_SECONDS = 1800
# An interrupted build resumes with the packages that it began with, unless they are older than
# this.
RESUME_WITHIN = timedelta(hours=3)
# The stages that make Patroni's wheels, and that install them.
WHEEL_BUILDER, WHEEL_INSTALLER = "wheels", "patroni"
# Builds run in parallel, because they wait for the mirror and the disk as much as they compute.
AT_ONCE = 4
# These stages form the longest chain, so they are started before the others.
FIRST = ("forky", "pgdg", WHEEL_BUILDER, WHEEL_INSTALLER, "postgresql", "extension", "pg", "tools")
# Between them, these images use every package index, and their labels keep its date.
DATED = ("etcd", "pgbouncer", "pg")
UNDATED = (
    "La date des index de paquets n'a pas pu être vérifiée : des corrections peuvent manquer à ces "
    "images. Quand le miroir répondra, lancez « invoke update --check »."
)


def build(cluster: Cluster, steps: Steps, *more: str, anew: bool = False) -> None:
    """Build the needed images and ``more`` stages, unless they exist or came with a bundle.

    With ``anew``, always rebuild the images that contain PostgreSQL, from today's packages.
    """
    topology = cluster.topology
    follow_edition(topology)
    timescaledb = "timescaledb" in cluster.settings.preloaded
    # Earlier images are listed by ID, because the new image may take the name of one of them.
    earlier = engine.images.identifiers(f"{cluster.name}/pg").values() if timescaledb else ()
    adopted = _adopt(cluster, steps)
    if made := _to_build(topology, more, anew=anew):
        bundle_advice.require_mirror(cluster.settings, made)
        _make(cluster, steps, images.current_edition(), made, cache=not anew)
    if earlier:
        for kept in packages.keep_timescaledb(images.name(topology, "pg"), {*earlier}):
            console.print(f"  Gardée pour les bases et les sauvegardes qui la chargent : {kept}")
        if mask := images.available(topology).get("mask"):
            packages.keep_timescaledb(mask, [images.name(topology, "pg")])
    listing = cluster.home.packages / f"{images.tag(topology, stage='pg')}.tsv"
    if made or adopted or not listing.is_file():
        with steps.step("Liste des paquets de chaque image"):
            packages.record(listing, images.available(topology))
    warn(*freshness.untested_warnings(packages.recorded(listing)))


def _to_build(topology: Topology, more: Collection[str], *, anew: bool) -> list[str]:
    stages = {*images.missing(topology)}
    if more:
        stages |= {*more} - images.available(topology).keys()
    if anew or "pg" in stages:
        # These open the same data, so they must have the same PostgreSQL and the same libc.
        stages |= images.available(topology).keys() & {*images.WITH_POSTGRESQL}
    return [stage for stage in images.STAGES if stage in stages]


def send(cluster: Cluster, steps: Steps) -> None:
    """Send the needed images to every machine, so that one archive serves them all."""
    names = [images.name(cluster.topology, stage) for stage in images.needed(cluster.topology)]
    machines = dict.fromkeys(cluster.topology.reachable, names)
    shipping.ship(machines, _parent(CONTEXT), steps)


def provide(cluster: Cluster, stage: str, machine: Machine = HERE) -> LocatedName:
    """Return a stage's image on a machine, after building and sending it if it is not there."""
    if not engine.images.exists(LocatedName(images.name(cluster.topology, stage), machine)):
        # The command's own output may be SQL results or JSON.
        with redirect_stdout(sys.stderr):
            steps = Steps()
            fetch_running(cluster, steps)
            build(cluster, steps, stage)
            names = [images.name(cluster.topology, stage)]
            shipping.ship({machine: names}, _parent(CONTEXT), steps)
    return LocatedName(images.name(cluster.topology, stage), machine)


def fetch_running(cluster: Cluster, steps: Steps) -> None:
    """Fetch the running images that are missing here: a rebuild would replace every container."""
    topology = cluster.topology
    found, known = containers.observe(cluster)[0], availability.known()
    lacking = {image: name for name, c in found.items() if (image := c.image) not in known}
    if lacking:
        machine = topology.container(next(iter(lacking.values()))).machine
        tools = {images.name(topology, "tools", images.edition_of(image)) for image in lacking}
        wanted = {*lacking, *tools} - known
        fetch(cluster, machine, {images.tag_of(image) for image in wanted}, steps)
    follow_edition(topology, {one.image for one in found.values() if one.lasting})


def fetch(cluster: Cluster, machine: Machine, tags: Collection[str], steps: Steps) -> None:
    """Fetch from a machine the images with these tags, which another workstation built."""
    own = [one for one in owned(cluster, "image", [machine]) if images.tag_of(one) in tags]
    if not own:
        return
    # A single machine is not trusted to decide what all the others will run.
    known = engine.each(cluster.topology.reachable, lambda one: shipping.contents(one, own))
    mine = known[machine]
    if other := [m.name for m, theirs in known.items() if theirs != {n: mine[n] for n in theirs}]:
        raise CitadelleError(
            f"Images de {machine.name} et de {', '.join(other)} : même nom, autre contenu. "
            "Quelqu'un en a changé : cherchez qui, avant tout « invoke up »."
        )
    shipping.fetch(own, machine, _parent(CONTEXT), steps)


def build_standalone(settings: Settings, folder: Path) -> str:
    """Build a folder's image, which no cluster runs, if needed; its tag is its sources' digest.

    Raises:
        CitadelleError: when there is neither a base image nor a Debian mirror.
    """
    recipe = hashlib.sha256(settings.base_image.encode())
    for path in sorted(path for path in folder.iterdir() if path.is_file()):
        recipe.update(path.read_bytes())
    found = f"citadelle-{folder.name}:{recipe.hexdigest()[:12]}"
    if found not in availability.known():
        with tempfile.TemporaryDirectory() as scratch:
            context = Path(scratch)
            images.copy_sources(context, folder)
            engine.images.build(context, found, arguments={"BASE": debian.base_image(settings)})
    return found


def renew(cluster: Cluster, steps: Steps) -> None:
    """Rebuild the images from today's packages; the new edition applies once all are built."""
    edition = _new_edition(cluster.topology)
    _make(cluster, steps, edition, images.missing(cluster.topology, edition))
    _write_edition(edition)


def _new_edition(topology: Topology) -> str:
    """Return the edition of a recently interrupted build, or else a new edition."""
    now = datetime.now(UTC)
    begun = max(images.editions(availability.known(), images.name(topology, "pod", "")), default="")
    recent = begun > f"{now - RESUME_WITHIN:%Y%m%d-%H%M}"
    return begun if recent and images.missing(topology, begun) else f"{now:%Y%m%d-%H%M}"


def follow_edition(topology: Topology, running: Collection[str] = ()) -> None:
    """Switch to the latest edition available here, which another workstation may have built."""
    if (latest := images.latest_edition(topology, running=running)) != images.current_edition():
        _write_edition(latest)


def _write_edition(edition: str) -> None:
    files.replace(naming.EDITION, edition.encode())


def _make(
    cluster: Cluster, steps: Steps, edition: str, stages: Sequence[str], *, cache: bool = True
) -> None:
    """Build images of an edition, each as soon as the stages that it needs are built."""
    # Wheels and build contexts are shared by all the clusters of the checkout.
    with files.locked(CONTEXT.with_suffix(".lock"), "construction des images", wait=True):
        with steps.step("Image de base (Debian 13)"):
            base = debian.base_image(cluster.settings)
            source = package_source.of(cluster, base)
        source = replace(source, built=_reusable(cluster.topology, edition, stages))
        labels = {**_labels(cluster), "base": debian.identity(base)}
        extensions = {images.EXTENSIONS_LABEL: ",".join(cluster.settings.pg_extensions)}
        arguments = _arguments(cluster.topology, base, edition)
        # For each dated image, these are its indexes, or None if they could not be read.
        seen: list[list[indexes.Index] | None] = []

        def make(stage: str) -> None:
            if stage == WHEEL_BUILDER:
                _wheels(cluster.topology, base, source, _labels(cluster))
            elif stage in stages:
                image = images.name(cluster.topology, stage, edition)
                own = extensions if stage == "pg" and cluster.settings.pg_extensions else {}
                _build(stage, source, arguments, image, labels | own, cache=cache)
                if stage in DATED:
                    seen.append(_label_indexes(image))
            elif cache and stage not in source.built:
                # Build this stage once into the cache, so the images that need it share its layers.
                _build(stage, source, arguments)

        title = f"Images : {', '.join(stages)}"
        with _failure_explained(cluster, source, arguments), steps.step(title):
            for stage in _concurrently(make, _graph(stages, source)):
                if stage in stages:
                    console.print(f"    Image {stage} prête")
    known = [index for of_image in seen if of_image for index in of_image]
    warn(*indexes.expiry_warnings(indexes.oldest(known)))
    if None in seen:
        warn(UNDATED)


def _reusable(topology: Topology, edition: str, stages: Collection[str]) -> dict[str, str]:
    """Return the existing images of other stages: built again, they might get other packages."""
    present = availability.known(f"{topology.settings.cluster_name}/*")
    names = {one: images.name(topology, one, edition) for one in images.STAGES if one not in stages}
    return {stage: image for stage, image in names.items() if image in present}


@contextmanager
def _failure_explained(
    cluster: Cluster, source: PackageSource, arguments: dict[str, str]
) -> Iterator[None]:
    """Add to the error of a failed build what Debian testing lacks, or what a proxy needs."""
    try:
        yield
    except CitadelleError as error:
        image, cause = f"{cluster.name}/{indexes.TESTING}:diagnostic", None
        # This stage only needs Debian 13, so testing is not the cause if it fails too.
        with ignoring(CitadelleError):
            _build(indexes.TESTING, source, arguments, image, _labels(cluster))
            cause = testing.explain(cluster.settings, image)
            engine.images.remove(image)
        if cause := cause or proxy_advice():
            raise CitadelleError(f"{error}\n\n{cause}") from None
        raise


def _label_indexes(image: str) -> list[indexes.Index] | None:
    """Label an image with the dates of its package indexes; return them, or None if unknown."""
    dated = None
    with ignoring(CitadelleError):  # built from the cache, without a mirror: the dates are unknown
        dated = indexes.read(image)
    if dated:
        engine.images.derive(image, image, {images.INDEXES_LABEL: indexes.dump(dated)})
    return dated


def _dockerfile(source: PackageSource) -> Dockerfile:
    text = (naming.SOURCES / "Dockerfile").read_text(encoding="utf-8")
    return Dockerfile(source.recipe(text), source.built)


def _graph(stages: Sequence[str], source: PackageSource) -> dict[str, set[str]]:
    """Return the dependencies of each stage."""
    recipe = _dockerfile(source)
    return {stage: recipe.needs(stage) for stage in recipe.closure(stages)}


def _concurrently(make: Callable[[str], None], graph: dict[str, set[str]]) -> Iterator[str]:
    """Build stages in parallel and yield each when done; none is started after a failure."""
    order = TopologicalSorter(graph)
    order.prepare()
    running: dict[Future[None], str] = {}
    waiting: list[str] = []
    with ThreadPoolExecutor(AT_ONCE) as pool:
        while order.is_active():
            waiting = sorted([*waiting, *order.get_ready()], key=lambda one: one not in FIRST)
            while waiting and len(running) < AT_ONCE:
                stage = waiting.pop(0)
                running[pool.submit(make, stage)] = stage
            for ended in wait(running, return_when=FIRST_COMPLETED).done:
                ended.result()
                stage = running.pop(ended)
                order.done(stage)
                yield stage


def wheels(cluster: Cluster, steps: Steps) -> str:
    """Build Patroni's wheels into ``WHEELS`` if needed; return the base image that they are for."""
    with steps.step("Image de base (Debian 13)"):
        base = debian.base_image(cluster.settings)
    with steps.step("Roues Python de Patroni"):
        _wheels(cluster.topology, base, package_source.of(cluster, base), _labels(cluster))
    return base


def _labels(cluster: Cluster) -> dict[str, str]:
    return {"cluster": cluster.name, "ca": pki.fingerprint(cluster.home)}


def _adopt(cluster: Cluster, steps: Steps) -> list[str]:
    """Give this cluster's name and labels to images that airgap-install has verified and loaded.

    This is redone when a later bundle replaces an image, whose name follows only its sources.
    Return the stages that changed.
    """
    adopted = []
    verified = availability.verified_ids()
    present = availability.known() if verified else set()
    brought = {stage: images.bundle_name(stage, s=cluster.settings) for stage in images.STAGES}
    for stage in (one for one in images.STAGES if brought[one] in present & verified.keys()):
        origin = images.require_verified(brought[stage], verified)
        mine = images.name(cluster.topology, stage)
        if mine not in present or origin != images.bundle_origin(mine):
            with steps.step(f"Image {stage}, du bundle"):
                engine.images.derive(brought[stage], mine, {**_labels(cluster), "bundle": origin})
            adopted.append(stage)
    return adopted


def _arguments(topology: Topology, base: str, edition: str) -> dict[str, str]:
    s = topology.settings
    own = naming.version_arguments(s.pg_major)
    own["PG_EXTENSIONS"] = " ".join(s.pg_extensions)
    own["TESTING_MIRROR"] = s.debian_testing_mirror
    return {**images.ARGUMENTS, **own, "BASE": base, "EDITION": edition}


def _build(
    stage: str,
    source: PackageSource,
    arguments: dict[str, str],
    name: str = "",
    labels: dict[str, str] | None = None,
    *,
    cache: bool = True,
) -> None:
    """Build one stage, from a context of its own: the sources, and the wheels if it needs them."""
    recipe = _dockerfile(source)
    with tempfile.TemporaryDirectory(prefix=CONTEXT.name, dir=_parent(CONTEXT)) as scratch:
        context = Path(scratch) / stage
        images.copy_sources(context)
        source.write(context)
        (context / "Dockerfile").write_text(recipe.only(stage), encoding="utf-8")
        if WHEEL_INSTALLER in recipe.closure([stage]):
            shutil.copytree(WHEELS, context / "wheels")
        engine.images.build(
            context, name, target=stage, arguments=arguments, labels=labels, cache=cache
        )


def _wheels(topology: Topology, base: str, source: PackageSource, labels: dict[str, str]) -> None:
    """Build the wheels of the lock with the image's own Python; each source's hash is checked."""
    stamp = WHEELS / "requirements.txt"
    want = f"# {hashlib.sha256(images.LOCK.read_bytes() + base.encode()).hexdigest()}\n"
    if stamp.is_file() and stamp.read_text().startswith(want):
        return
    builder = f"{topology.settings.cluster_name}/{WHEEL_BUILDER}:{images.tag(topology)}"
    arguments = _arguments(topology, base, images.current_edition())
    _build(WHEEL_BUILDER, source, arguments, builder, labels)
    with tempfile.TemporaryDirectory(dir=_parent(WHEELS)) as scratch:
        _run_pip(builder, Path(scratch))
        wheels = sorted(Path(scratch).glob("*.whl"))
        lines = [want, *(_requirement(wheel) for wheel in wheels)]
        (Path(scratch) / "requirements.txt").write_text("".join(lines))
        if WHEELS.exists():
            shutil.rmtree(WHEELS)
        # The rename is atomic, because both folders are on the same file system.
        Path(scratch).rename(WHEELS)


def _parent(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    return path.parent


def _run_pip(builder: str, target: Path) -> None:
    """Run pip in the builder; this container alone gets the host's CA bundle and pip settings."""
    scratch = Tmpfs(options="exec")  # pip runs what it compiles there
    mounts: list[Mount] = [scratch, Bind(str(target), "/wheels")]
    mounts += [Bind(str(images.LOCK), "/requirements.lock", read_only=True)]
    settings = pip_settings.read()
    for key in pip_settings.FILES:
        path = Path(settings.pop(key, "")).expanduser()
        if path.is_file():
            settings[key] = f"/{key}.pem"
            mounts.append(Bind(str(path.resolve()), settings[key], read_only=True))
    # The settings arrive on standard input, because an index's URL may hold a password.
    lines = ["[global]", *(f"{key} = {value}" for key, value in settings.items())]
    environment = {"HOME": scratch.place, "PIP_CONFIG_FILE": f"{scratch.place}/pip.conf"}
    command = (
        'cat > "$PIP_CONFIG_FILE" && python3 -m pip wheel --no-cache-dir --no-build-isolation '
        "--require-hashes --requirement /requirements.lock --wheel-dir /wheels"
    )
    owner = f"{os.getuid()}:{os.getgid()}"
    container = Confined(
        builder, "bridge", owner, mounts=mounts, environment=environment, downloads=True
    )
    container.run("sh", "-c", command, stdin="\n".join(lines).encode(), seconds=BUILD_SECONDS)


def _requirement(wheel: Path) -> str:
    project, version = wheel.name.split("-")[:2]
    digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
    return f"{project}=={version} --hash=sha256:{digest}\n"
