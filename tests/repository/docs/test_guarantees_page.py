"""docs/reference/guarantees.md names every exemption of the simulator, and each one is in use."""

import re

from quorate.lab.simulation.exemptions import Exemption
from support import ROOT


def test_the_page_names_exactly_the_declared_exemptions() -> None:
    """Each stands once, in the last column of a table of exceptions."""
    text = (ROOT / "docs" / "reference/guarantees.md").read_text("utf-8")
    exceptions = text.partition("## What is not guaranteed")[2]
    named = re.findall(r"\| `([a-z-]+)` \|$", exceptions, re.MULTILINE)
    assert sorted(named) == sorted(each.label for each in Exemption)


def test_every_declared_exemption_is_counted_somewhere() -> None:
    """A fix that deletes the last use must delete the declaration, and with it the exception."""
    files = (ROOT / "src" / "quorate" / "lab").rglob("*.py")
    sources = "".join(file.read_text("utf-8") for file in files)
    assert set(re.findall(r"\bExemption\.([A-Z_]+)", sources)) == set(Exemption.__members__)
