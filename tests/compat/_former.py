"""Give a release the files that the conversion of its folder has replaced."""

from contextlib import contextmanager

from citadelle.base.workspace import version


@contextmanager
def former_files(home):
    """Put the former files back, as the manual says, for the time of the block."""
    formers = sorted(home.former_formats.glob("avant-10/*"))
    converted = {path.name: (home.path / path.name).read_bytes() for path in formers}
    for path in formers:
        (home.path / path.name).write_bytes(path.read_bytes())
    try:
        yield
    finally:
        for name, content in converted.items():
            (home.path / name).write_bytes(content)


def assert_release_is_refused(release):
    """It cannot read the converted folder, and its own files do not let it change the cluster."""
    assert "SITE_FORMAT" in release.invoke("up", "--force", code=2)
    with former_files(release.home):
        assert f"appliqué par Citadelle {version()}" in release.invoke("up", "--force", code=2)
