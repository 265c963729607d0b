"""No module imports itself through others at run time.

An import inside a function counts, since it only hides a circle. One under ``TYPE_CHECKING`` never
runs. Importing a module also runs the ``__init__.py`` of each package on the way to it.
"""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp
import pytest


def lineage(module: str) -> set[str]:
    """A module and the packages that contain it."""
    parts = module.split(".")
    return {".".join(parts[: end + 1]) for end in range(len(parts))}


def find_circle(package: str) -> list[str]:
    """The modules of one circle, each followed by one that it imports; empty if there is none."""
    graph = grimp.build_graph(package, exclude_type_checking_imports=True, cache_dir=None)
    imports = {}
    for module in sorted(graph.modules):
        named = graph.find_modules_directly_imported_by(module)
        on_the_way = set().union(*map(lineage, named)) - lineage(module)
        imports[module] = sorted((named | on_the_way) & graph.modules - {module})
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def test_the_sources_have_no_circle() -> None:
    """No modules of quorate import each other at run time."""
    circle = find_circle("quorate")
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
    """Where ``a`` imports ``inner.b``, only an import of ``a`` that runs closes a circle."""
    (tmp_path / "planted/inner").mkdir(parents=True)
    files = dict.fromkeys(["__init__.py", "inner/__init__.py", "inner/b.py"], "")
    for name, content in (files | {"a.py": "import planted.inner.b", path: text}).items():
        (tmp_path / "planted" / name).write_text(content)
    monkeypatch.syspath_prepend(tmp_path)
    assert bool(find_circle("planted")) == is_circle
