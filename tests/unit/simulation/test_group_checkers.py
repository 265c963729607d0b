"""Planted violations of the properties of groups."""

from types import SimpleNamespace

import pytest

from quorate.client.values import EventKind
from quorate.lab.simulation.checks import groups
from quorate.lab.simulation.checks.group_history import ABSENT, Change, Ledger
from quorate.lab.simulation.checks.groups import GroupChecker, Watcher
from quorate.lab.simulation.properties import Violation


class Story:
    """A ledger that the test writes."""

    def __init__(self):
        self.ledger = Ledger(set(), set(), set())
        self.checker = GroupChecker(self.ledger)

    def write(self, *paths, applied=None, outcome=True):
        call = self.ledger.begin("writer")
        for path in paths:
            call.put(path)
        call.reads.clear()
        self.apply(call, *(paths if applied is None else applied))
        self.ledger.end(call, outcome=outcome)
        return call

    def apply(self, call, *paths):
        for path in paths:
            at = self.ledger.now()
            call.changes.append(Change(1, at, EventKind.CHANGED, path, at))
            self.ledger.changes.append(call.changes[-1])

    def read(self, path, value, *, is_plain=False, after=None):
        call = self.ledger.begin("reader")
        call.reads[path], call.since, call.after = value, 0 if is_plain else None, after
        self.ledger.end(call)
        return call

    def breaks(self, name):
        with pytest.raises(Violation, match=name):
            self.checker.check_calls()


def test_a_fresh_read_must_show_a_write_that_has_returned():
    """A plain read may lag."""
    story = Story()
    story.write("/a")
    story.read("/a", ABSENT, is_plain=True)
    story.checker.check_calls()
    story.read("/a", ABSENT)
    story.breaks("strictly serializable")


def test_a_plain_read_must_not_go_back_in_another_group():
    """Its client has seen the later of two writes."""
    story = Story()
    story.write("/a")
    seen = story.read("/b", story.write("/b").writes["/b"], is_plain=True)
    story.read("/a", ABSENT, is_plain=True, after=seen)
    story.breaks("plain reads see what their client has seen")


@pytest.mark.parametrize(
    ("applied", "outcome", "name"),
    [
        (["/a"], None, "all or nothing"),
        (["/a", "/a", "/b"], True, "all or nothing"),
        ([], True, "told what happened"),
        (["/a", "/b"], False, "told what happened"),
    ],
)
def test_a_transaction_happens_whole_and_as_it_was_answered(applied, outcome, name):
    """The changes in the groups are compared with the call."""
    story = Story()
    story.write("/a", "/b", applied=applied, outcome=outcome)
    story.breaks(name)


def test_a_write_with_a_lower_fence_comes_too_late():
    """Its guard should have failed."""
    story = Story()
    for fence in (7, 5):
        story.checker.on_guarded(story.write("/a"), "/lock", fence)
    story.breaks("guards hold across groups")


def test_a_search_without_a_verdict_is_counted(monkeypatch):
    """It fails no run, and is not taken for a pass."""
    monkeypatch.setattr(groups, "CONFIGURATIONS_MAX", 1)
    story = Story()
    for _ in range(9):
        story.write("/a")
    story.checker.check_calls()
    assert story.checker.undecided


def test_a_watch_owes_each_change_once_unless_it_has_said_missed():
    """Neither silence nor a repetition passes."""
    story = Story()
    process = SimpleNamespace(name="client 1", died_us=None)
    watcher = Watcher(process, "/", recursive=True, owed_from=story.ledger.now())
    (change,) = story.write("/a").changes
    with pytest.raises(Violation, match="watches miss nothing in silence"):
        story.checker.watches_miss_nothing_in_silence(watcher)
    watcher.events.add(event := (change.kind, change.path, change.zxid))
    story.checker.watches_miss_nothing_in_silence(watcher)
    for wrong in (event, (EventKind.DELETED, "/a", change.zxid)):
        with pytest.raises(Violation, match="watches report only changes"):
            story.checker.watches_report_only_changes(watcher, wrong)


def test_wrong_listings_sums_and_orders_are_noticed():
    """A child twice or missing, money lost, and a write that has overtaken another."""
    story = Story()
    for names in (["k", "x", "x"], ["x"]):
        with pytest.raises(Violation, match="listings give each child once"):
            story.checker.listings_give_each_child_once("/cells", names, ["k"])
    with pytest.raises(Violation, match="transfers keep the sum"):
        story.checker.transfers_keep_the_sum("client 1", [95, 100], 200)
    with pytest.raises(Violation, match="pipelined writes keep their order"):
        story.checker.pipelined_writes_keep_their_order(
            [story.write("/a"), story.write("/a")][::-1]
        )
