"""The tests named in known-bugs.md, from the tests: ``python tools/known_bugs_page.py``.

The last cell of a row begins with the scenarios that carry its number (``test_kb_07_...``) and the
mutants that make them fail. A remark after that, and all other cells, are written by hand.
"""

import ast
import re
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "docs" / "internals/known-bugs.md"
SCENARIOS = ROOT / "tests" / "consensus" / "known_bugs"
NO_SCENARIO = "no scenario"
_NUMBER = re.compile(r"test_kb_(\d\d|f\d)_")
_ROW = re.compile(r"^(\| (F?\d+) \|.* \| )(.*) \|$", re.MULTILINE)


def _number(name: str) -> str:
    """The row that a function is about; empty if none."""
    found = _NUMBER.match(name)
    return found[1].lstrip("0").upper() if found else ""


def _mutants(scenario: ast.FunctionDef) -> list[str]:
    """The arguments of its ``@catches``: names in the catalogue, and patches beside it."""
    return [
        ast.unparse(argument).strip("'").replace("_", "-")
        for call in scenario.decorator_list
        if isinstance(call, ast.Call) and ast.unparse(call.func) == "catches"
        for argument in call.args
    ]


def cells() -> dict[str, str]:
    """The generated part of each row that has a scenario, by number."""
    scenarios: dict[str, set[str]] = defaultdict(set)
    mutants: dict[str, set[str]] = defaultdict(set)
    for path in SCENARIOS.glob("test_*.py"):
        for statement in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(statement, ast.FunctionDef) and statement.name.startswith("test_kb_"):
                scenarios[_number(statement.name)].add(f"`{statement.name}`")
                for mutant in _mutants(statement):
                    mutants[_number(statement.name)].add(f"`{mutant}`")
    made = {number: "; ".join(sorted(names)) for number, names in scenarios.items()}
    for number in made.keys() & mutants.keys():
        made[number] += "; fails with " + ", ".join(sorted(mutants[number]))
    return made


def renewed(text: str) -> str:
    """The page with its tests as they should be.

    Raises:
        ValueError: a scenario has no row.
    """
    made = cells()
    missing = made.keys() - {row[2] for row in _ROW.finditer(text)}
    if missing:
        raise ValueError(f"{PAGE.name} needs rows for the scenarios {sorted(missing)}")

    def renew(row: re.Match[str]) -> str:
        _, stop, remark = row[3].partition(". ")
        return f"{row[1]}{made.get(row[2], NO_SCENARIO)}{stop}{remark} |"

    return _ROW.sub(renew, text)


if __name__ == "__main__":
    PAGE.write_text(renewed(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
