"""Test that unbounded YAML is refused, and how search paths and empty limits are read."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.catalog import catalog_file
from citadelle.model.topology import inventory

LEVELS = (f"  a{n}: &a{n} {{<<: [{', '.join([f'*a{n - 1}'] * 9)}]}}\n" for n in range(1, 12))
MERGES = "databases:\n  a0: &a0 {owner: x}\n" + "".join(LEVELS)


@pytest.mark.parametrize("parse", [catalog_file.parse, inventory.parse])
@pytest.mark.parametrize("text", [MERGES, "a: &a {<<: *a}", "[" * 10**5], ids=range(3))
def test_unbounded_expansion_is_refused(parse, text):
    """Exponential merges, cycles and deep nesting are refused before they are expanded."""
    with pytest.raises(CitadelleError, match=r"ligne \d+ : .*modèle"):
        parse(text)


@pytest.mark.parametrize("end", ["", "\n", "  # l'ordre\n", "\r\n"])
def test_search_path_as_postgresql_writes_it(end):
    """The double quotes are kept as part of the value."""
    found = catalog_file.parse(
        f'roles:\n  a:\n    settings:\n      search_path: "$user", "Soins"{end}'
    )

    assert found.roles[0].settings == (("search_path", '"$user", "Soins"'),)


@pytest.mark.parametrize(
    "keys",
    [
        "networks: ",
        "networks: []",
        "Networks: ''",
        "expires: ~",
        "groups: [], databases: {app: ro}",
    ],
)
def test_empty_limits_are_noted(keys):
    assert len([*catalog_file.parse(f"roles: {{a: {{{keys}}}}}").unlimited()]) == 1
