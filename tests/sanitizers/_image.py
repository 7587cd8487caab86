"""Build PostgreSQL's image with a sanitized `announce`, and read the reports of its containers."""

import shutil
import tempfile
from pathlib import Path

from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import debian, naming, package_source
from citadelle.deploy.images.dockerfile import Dockerfile
from citadelle.shared.data_paths import DATA

HERE = Path(__file__).parent
STAGE = "sanitized"
REPORTS = f"{DATA}/sanitizers"


def build(cluster, start, name):
    """Build the image ``name`` on ``start``, which is an image or a stage of docker/Dockerfile."""
    base = debian.base_image(cluster.settings)
    source = package_source.of(cluster, base)
    product = source.recipe((images.SOURCES / "Dockerfile").read_text())
    recipe = Dockerfile(product + (HERE / "Dockerfile").read_text(), {"pg": start})
    arguments = {
        **images.ARGUMENTS,
        "BASE": base,
        "EDITION": images.current_edition(),
        **naming.version_arguments(cluster.settings.pg_major),
        "PG_EXTENSIONS": "",
        "TESTING_MIRROR": cluster.settings.debian_testing_mirror,
        "REPORTS": REPORTS,
    }
    with tempfile.TemporaryDirectory() as scratch:
        context = Path(scratch)
        images.copy_sources(context)
        source.write(context)
        shutil.copytree(HERE, context / "sanitizers")
        (context / "Dockerfile").write_text(recipe.only(STAGE))
        engine.images.build(context, name, arguments=arguments, labels={STAGE: "yes"})


def take_reports(container):
    """Return the text of a container's sanitizer reports, and delete them."""
    print_and_delete = ("-exec", "cat", "{}", ";", "-delete")
    return engine.execute(container, "find", REPORTS, "-type", "f", *print_and_delete)
