"""The pages of ``quorate learn`` in a real browser."""

import subprocess
import sys

import pytest

from quorate.learn.catalogue import STORIES
from quorate.learn.story import tell
from quorate.runpage.page import write_page

pytestmark = pytest.mark.process


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_one_key_leads_through_a_story_and_its_mutant(browser, tmp_path, story):
    """The page opens at step 1, shows every step in order, and ends at the violation."""
    real, broken = tell(story)
    write_page(tmp_path / "story.html", real.writer, broken.writer)
    browser.open(tmp_path / "story.html")
    original, mutated = ([moment.what for moment in run.moments] for run in (real, broken))
    for headline in (*original, "What breaks without this rule?", *mutated):
        assert browser.text("#headline") == headline
        browser.press("ArrowRight")
    assert broken.violation.property.name in browser.text("#headline")


def test_the_command_writes_an_experiments_page(browser, tmp_path):
    """It applies mutants also where modules are compiled, and the page shows the picture."""
    page = tmp_path / "properties.html"
    command = [sys.executable, "-m", "quorate", "learn", "properties", "--html", page]
    subprocess.run(command, check=True, capture_output=True, timeout=300)
    browser.open(page)
    assert "safety violation is final" in browser.text("#conclusion")
    assert browser.evaluate("document.querySelector('svg').clientHeight") > 100
