"""The run page of several groups in Chromium."""

import pytest

from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.simulation.workloads.groups.steps import path_of
from quorate.runpage.page import write_page
from support.recorded_runs import LATE_DECIDE, transfer

pytestmark = pytest.mark.process


def test_groups_have_their_lanes_faults_and_transactions(browser, tmp_path):
    """A dead client's transfer is listed while it holds its lock; a wrong commit is marked."""
    page = tmp_path / "run.html"
    with mutant_named("participant-aborts-alone").applied():
        broken = transfer(LATE_DECIDE)[1]
    write_page(page, transfer()[1], broken)

    browser.open(page)
    assert "finishes tx4: it applies its part, at the request of supervisor" in browser.text(
        "#headline"
    )
    assert browser.text("#open li") == ""
    assert browser.text("#nodes .band b, .timer").split("\n") == [
        *("Group 1", "1.1", "1.2", "1.3"),
        *("Group 2", "2.1", "2.2", "2.3"),
    ]

    browser.open(page, "t=2.8&zoom=all")
    home = browser.evaluate("page.run.transactions.get('tx4').home")
    lock = f"locks {path_of(f'a{3 - home}', 2)} in group {3 - home}"
    assert browser.text("#open li") == f"tx4 of client 1 · home: group {home} · committed · {lock}"
    assert browser.text(".node.down .timer") == "2.2"
    x, y, crash_y = browser.evaluate("""(() => {
      const box = $("picture").getBoundingClientRect(), { targets } = page.lanes;
      const { path } = targets.find(each => each.item.name === "tx4");
      const crash = targets.filter(each => each.item.text === "crash 2").map(each => each.path[1]);
      return [box.x + (path[0] + path[2]) / 2, box.y + path[1], crash.map(y => box.y + y)];
    })()""")
    band = browser.evaluate("$('nodes').children[4].getBoundingClientRect().toJSON()")
    assert [band["top"] < each < band["bottom"] for each in crash_y] == [True]
    browser.mouse("mouseMoved", x, y)
    assert "committed · finished by supervisor" in browser.text("#tip")
    browser.click("[data-node='2.1']")
    assert browser.text(".node.focus .timer") == "2.1"

    browser.open(page, "run=2")
    assert browser.text("#headline").startswith("Violated")
    assert browser.text("#cause").endswith("although it is aborted.")
