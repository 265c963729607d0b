"""The pages of ``quorate learn`` in a real browser."""

import subprocess
import sys

import pytest

from quorate.lab.lessons.catalogue import STORIES, lesson_named
from quorate.lab.lessons.experiment import render_result
from quorate.lab.lessons.story import tell
from quorate.runpage.page import write_page
from support.legibility import cut_off

pytestmark = pytest.mark.process


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_one_key_leads_through_a_story_and_its_mutant(browser, tmp_path, story):
    """The page opens at step 1, shows every step in order, and ends legibly at the violation."""
    real, broken = tell(story)
    write_page(tmp_path / "story.html", real.writer, broken.writer)
    browser.open(tmp_path / "story.html")
    original, mutated = ([moment.what for moment in run.moments] for run in (real, broken))
    for headline in (*original, "What breaks without this rule?", *mutated):
        assert browser.text("#headline") == headline
        browser.press("ArrowRight")
    assert broken.violation.property.name in browser.text("#headline")
    assert cut_off(browser) == []
    browser.click("#more")
    step = len(original) + len(mutated)
    assert browser.text("#take-over") == f"quorate learn play --story {story.name} --step {step}"
    browser.emulate(360, 740)
    assert cut_off(browser) == []


def test_the_command_writes_an_experiments_page(browser, tmp_path):
    """It applies mutants also where modules are compiled, and the page shows the picture."""
    page = tmp_path / "properties.html"
    command = [sys.executable, "-m", "quorate", "learn", "properties", "--html", page]
    subprocess.run(command, check=True, capture_output=True, timeout=300)
    browser.open(page)
    assert "safety violation is final" in browser.text("#conclusion")
    assert browser.evaluate("document.querySelector('svg').clientHeight") > 100


_FAULTY_LABELS = """(() => {
  const svg = [...document.querySelectorAll("svg")].find(each => each.clientWidth);
  const frame = svg.getBoundingClientRect();
  const labels = [...svg.querySelectorAll("text")].filter(each => each.textContent);
  const boxes = labels.map(each => each.getBoundingClientRect());
  const meet = (a, b) => a !== b && a.left < b.right && b.left < a.right
    && a.top + 2 < b.bottom && b.top + 2 < a.bottom;
  const isFaulty = box => box.left < frame.left || box.right > frame.right
    || box.bottom > frame.bottom || box.height < 11 || boxes.some(other => meet(box, other));
  return labels.filter((_, at) => isFaulty(boxes[at])).map(each => each.textContent);
})()"""


@pytest.mark.parametrize("name", ["why", "models", "true-time"])
def test_an_experiments_page_can_be_read_on_a_phone(browser, tmp_path, name):
    """Narrow or wide, no label of a table, a history or a bar is cut off, covered or tiny."""
    experiment, page = lesson_named(name), tmp_path / "experiment.html"
    page.write_text(render_result(experiment, experiment.run(lambda _: None)), encoding="utf-8")
    for width in (360, 1400):  # the last is what the other tests expect
        browser.emulate(width)
        browser.open(page)
        assert browser.evaluate("document.documentElement.scrollWidth") <= width
        assert browser.evaluate(_FAULTY_LABELS) == []
