"""The table of packages in design.md, from the code: ``python tools/imports_table.py``.

A row has the first line of the package's docstring, and the packages that it imports, also inside
functions and for type checking. Rows are in the order of the layers in pyproject.toml.
"""

import ast
import re
import sys
import tomllib
from pathlib import Path

import grimp

ROOT = Path(__file__).resolve().parents[1]
SOURCE = ROOT / "src" / "quorate"
PAGE = ROOT / "docs" / "internals/design.md"
_PLACE = re.compile(r"(<!-- imports -->\n).*?(<!-- /imports -->)", re.DOTALL)

sys.path.insert(0, str(SOURCE.parent))


def packages() -> list[str]:
    """All packages, the top layer first; one that is in no layer comes last."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    layers = settings["tool"]["importlinter"]["contracts"][0]["layers"]
    layered = re.findall(r"quorate\.([\w.]+)", " ".join(layers))
    found = sorted(path.parent.name for path in SOURCE.glob("*/__init__.py"))
    found.remove("lab")
    found += sorted(f"lab.{path.parent.name}" for path in SOURCE.glob("lab/*/__init__.py"))
    return [name for name in dict.fromkeys([*layered, *found]) if name in found]


def subject(package: str) -> str:
    """The first line of a package's docstring.

    Raises:
        ValueError: it has none.
    """
    path = SOURCE / package.replace(".", "/") / "__init__.py"
    if not (docstring := ast.get_docstring(ast.parse(path.read_text(encoding="utf-8")))):
        raise ValueError(f"{path} needs a docstring for {PAGE.name}")
    return docstring.splitlines()[0].replace("``", "`")


def listed(imported: list[str], below: list[str]) -> str:
    """The names of the imported packages, or of the others below if those are far fewer."""
    others = [name for name in below if name not in imported]
    if set(imported) <= set(below) and len(imported) > 2 * len(others) + 4:
        return "all below" + (f" but {', '.join(others)}" if others else "")
    return ", ".join(imported) or "-"


def table() -> str:
    """The table, without its markers."""
    graph = grimp.build_graph("quorate", cache_dir=None)
    names = packages()
    lines = ["| package | subject | imports |\n", "|---|---|---|\n"]
    for row, name in enumerate(names):
        imported = [
            other
            for other in names
            if other != name
            and graph.direct_import_exists(
                importer=f"quorate.{name}", imported=f"quorate.{other}", as_packages=True
            )
        ]
        folder = name.replace(".", "/")
        lines.append(f"| `{folder}/` | {subject(name)} | {listed(imported, names[row + 1 :])} |\n")
    return "".join(lines)


def renewed(text: str) -> str:
    """The page with its table as it should be."""
    assert _PLACE.search(text), f"{PAGE.name} has no place for the table of packages"
    return _PLACE.sub(lambda place: place[1] + table() + place[2], text)


if __name__ == "__main__":
    PAGE.write_text(renewed(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
