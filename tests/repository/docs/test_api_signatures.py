"""The signatures of the documented API: its durations, and how the reference shows them."""

import ast
import re

import api_page
import pytest

from support import ROOT

DURATION = re.compile(r"(^|_)(ms|us|seconds|duration|timeout|time|interval|delay|period)(_max)?$")
STUBS = sorted((ROOT / "src" / "quorate").rglob("*.pyi"))


@pytest.mark.long
def test_every_duration_takes_a_timedelta():
    """A parameter counts as one by its name, so that later ones are covered too."""
    found = {
        f"{entry.path} {function.name}({each.name})": str(each.annotation)
        for entry in api_page.entries()
        for function in entry.functions()
        for each in function.parameters
        if DURATION.search(each.name)
    }
    assert len(found) > 100
    assert [name for name, hint in found.items() if not re.search("Duration|timedelta", hint)] == []


@pytest.mark.parametrize("page", ["reference/api-client.md", "reference/api-blocking.md"])
def test_the_reference_drops_only_a_methods_own_first_parameter(page):
    """A later one may be called ``cls``."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    for call in ("`actor(key, cls, ", "`object(path, cls, ", "`merging(path, cls, "):
        assert call in text
    assert "(self" not in text and "(cls" not in text and "`Duration`" in text


def outline(text):
    """The classes of a module with their fields and signatures, and no bodies."""
    found = []
    for node in ast.walk(ast.parse(text.replace("int | timedelta", "int"))):
        if isinstance(node, ast.ClassDef):
            found.append([node.name, *map(ast.unparse, node.bases + node.decorator_list)])
            fields = [each for each in node.body if isinstance(each, ast.AnnAssign)]
            found += [(it.target.id, ast.unparse(it.annotation), not it.value) for it in fields]
        elif isinstance(node, ast.FunctionDef):
            parts = [node.args, node.returns, *node.decorator_list]
            found.append([node.name, *map(ast.unparse, parts)])
    return found


@pytest.mark.parametrize(
    "stub", [it for it in STUBS if "shipped" in it.parts], ids=lambda it: it.stem
)
def test_a_shipped_classes_stub_differs_only_in_its_durations(stub):
    """Type checkers read only the stub, and would not notice an edit of the class."""
    assert outline(stub.read_text("utf-8")) == outline(stub.with_suffix(".py").read_text("utf-8"))
