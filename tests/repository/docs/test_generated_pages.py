"""The generated parts of pages are up to date; ``make generated`` writes them again."""

from types import ModuleType

import imports_table
import known_bugs_page
import pytest


@pytest.mark.parametrize("tool", [imports_table, known_bugs_page], ids=lambda tool: tool.__name__)
def test_the_page_is_what_its_generator_writes(tool: ModuleType) -> None:
    """The table of imports follows the sources, and that of known bugs their tests and mutants."""
    text = tool.PAGE.read_text(encoding="utf-8")
    assert tool.renewed(text) == text
