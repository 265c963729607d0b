"""No module imports itself through others at run time.

An import inside a function counts, since it only hides a circle. One under ``TYPE_CHECKING`` never
runs. Importing a module also runs the ``__init__.py`` of each package on the way to it.

In the packages of ``READ_IN_ORDER``, imports under ``TYPE_CHECKING`` count too: a reader can take
their files in an order in which none mentions a class of a later one.
"""

from graphlib import CycleError, TopologicalSorter
from itertools import combinations
from pathlib import Path

import grimp
import pytest

from quorate.client import core

READ_IN_ORDER: list[str] = ["quorate.actors.core", "quorate.client.core"]


def lineage(module: str) -> set[str]:
    """A module and the packages that contain it."""
    parts = module.split(".")
    return {".".join(parts[: end + 1]) for end in range(len(parts))}


def find_circle(package: str, *, with_types: bool = False) -> list[str]:
    """The modules of one circle, each followed by one that it imports; empty if there is none."""
    root = package.partition(".")[0]
    graph = grimp.build_graph(root, exclude_type_checking_imports=not with_types, cache_dir=None)
    modules = {package, *graph.find_descendants(package)}
    imports = {}
    for module in sorted(modules):
        named = graph.find_modules_directly_imported_by(module)
        on_the_way = set().union(*map(lineage, named)) - lineage(module)
        imports[module] = sorted((named | on_the_way) & modules - {module})
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def test_the_sources_have_no_circle() -> None:
    """No modules of quorate import each other at run time."""
    circle = find_circle("quorate")
    assert not circle, " imports ".join(circle)


def test_the_cores_can_be_read_in_order() -> None:
    """The modules of these packages do not even import each other's types in a circle."""
    for package in READ_IN_ORDER:
        circle = find_circle(package, with_types=True)
        assert not circle, " imports ".join(circle)


@pytest.mark.parametrize(
    ("path", "text", "is_circle"),
    [
        ("inner/b.py", "import planted.a", True),
        ("inner/b.py", "def f():\n    from .. import a", True),
        ("inner/__init__.py", "from planted.a import name", True),
        ("inner/b.py", "if TYPE_CHECKING:\n    import planted.a", False),
        ("inner/__init__.py", "from planted.inner.b import name", False),
    ],
)
def test_a_planted_circle_is_found(
    path: str, text: str, is_circle: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Where ``a`` imports ``inner.b``, importing ``a`` closes a circle; for types, on request."""
    (tmp_path / "planted/inner").mkdir(parents=True)
    files = dict.fromkeys(["__init__.py", "inner/__init__.py", "inner/b.py"], "")
    for name, content in (files | {"a.py": "import planted.inner.b", path: text}).items():
        (tmp_path / "planted" / name).write_text(content)
    monkeypatch.syspath_prepend(tmp_path)
    assert bool(find_circle("planted")) == is_circle
    assert bool(find_circle("planted", with_types=True)) == (is_circle or "TYPE_CHECKING" in text)
    assert not find_circle("planted.inner", with_types=True)


def test_the_reading_order_of_the_clients_core_is_true() -> None:
    """The package's docstring lists every module, each after those that it imports."""
    rows = core.__doc__.split("\n\n")[2].splitlines()
    names = [name.strip("/") for row in rows for name in row.rpartition("  ")[2].split(", ")]
    order = [f"{core.__name__}.{name}" for name in names]
    graph = grimp.build_graph("quorate", cache_dir=None)
    assert sorted(order) == sorted(graph.find_children(core.__name__))
    for earlier, later in combinations(order, 2):
        assert not graph.direct_import_exists(importer=earlier, imported=later, as_packages=True)
