"""Rules that the papers do not need, because there a node stores and sends its state in one step.

Here a log arrives in chunks, a full disk writes the hard state ahead of the entries, and a disk can
lose data. Each scenario runs once as it is, and once without the rule that it is about.
"""

from dataclasses import replace

from quorate.consensus.engine import Received
from quorate.consensus.raft.state import RaftState
from quorate.consensus.study.engine import StudyEngine
from quorate.consensus.study.history import History
from quorate.consensus.study.messages import Fetch, Fetched
from quorate.consensus.study.paxos import engine as paxos
from quorate.consensus.study.paxos.acceptances import Mark, still_needed
from quorate.consensus.study.paxos.messages import Accept, Prepare, Promise
from quorate.consensus.study.zab.messages import AckEpoch
from quorate.lab.mutants.mutant import Patches
from support.known_bugs import settle_with_disks
from support.mutants import catches
from support.raft_cluster import RaftCluster
from support.study_cluster import led_by_1, propose_to, restart, take_over

LOST = "Leader Completeness.* lacks "


def every(kind):
    return lambda message: isinstance(message, kind)


def beyond(index, kind):
    """Matches the messages that carry entries after this index."""
    return lambda message: isinstance(message, kind) and message.prev_index >= index


def chosen_by_marks(*unchosen):
    """Nodes 1 and 3 have accepted "chosen" again; node 2 has a no-op of a ballot in between."""
    cluster = led_by_1("paxos", append_bytes_max=1)
    propose_to(cluster, [1], "chosen", *unchosen)
    take_over(cluster, 2, 3, lose=every(Accept))
    take_over(cluster, 1, 3, lose=lambda m: isinstance(m, Accept) and len(cluster.terms(3)) > 1)
    assert cluster.nodes[1].applied == ["chosen"]
    assert (cluster.terms(2), cluster.terms(3)) == ([1, 2], [1, 1])
    return cluster


def drops_marks_at_a_promise(patches: Patches) -> None:
    def of_this_ballot(marks: list[Mark], state: RaftState) -> list[Mark]:
        return [mark for mark in still_needed(marks, state) if mark.ballot == state.term]

    patches.put(paxos, "still_needed", of_this_ballot)


@catches(drops_marks_at_a_promise, match=LOST)
def test_paxos_a_mark_outlasts_a_later_promise():
    """A chosen value survives although its acceptor has promised a ballot that came to nothing."""
    cluster = chosen_by_marks()
    take_over(cluster, 2, 3, lose=every(Promise))
    take_over(cluster, 2, 3)
    assert cluster.nodes[2].applied == ["chosen"]


def adopts_without_a_mark(patches: Patches) -> None:
    patches.put(paxos.PaxosEngine, "adopt", StudyEngine.adopt)


@catches(adopts_without_a_mark, match=LOST)
def test_paxos_a_candidate_marks_what_it_adopts():
    """A chosen value survives although a candidate replaces the entry that proved its ballot."""
    cluster = chosen_by_marks("next")
    take_over(cluster, 3, 2, lose=every(Accept))
    take_over(cluster, 1, 2, lose=every(Accept))
    cluster.step(3, Received(1, Prepare(cluster.nodes[1].state.term, is_forced=True)))
    restart(cluster, 3)
    assert (cluster.terms(3), cluster.nodes[3].engine.marks) == ([1, 1, 6], [])
    take_over(cluster, 3, 1, lose=beyond(3, Fetched))
    assert cluster.terms(3) == [1, 1, 1]
    take_over(cluster, 2, 3)
    assert cluster.nodes[2].applied == ["chosen", "next"]


def adopts_entries_that_were_not_reported(patches: Patches) -> None:
    on_fetched = StudyEngine._on_fetched

    def unchecked(self: StudyEngine, message: Fetched) -> None:
        with Patches() as meanwhile:
            meanwhile.put(History, "epoch_at", lambda *_: message.entries[-1].epoch)
            on_fetched(self, message)

    patches.put(StudyEngine, "_on_fetched", unchecked)


@catches(adopts_entries_that_were_not_reported, match=LOST)
def test_paxos_a_candidate_adopts_only_entries_of_the_reported_epoch():
    """A chosen value survives although its source restarts with an older log before the Fetch."""
    cluster = RaftCluster(5, engine="paxos")
    cluster.elect(1)
    propose_to(cluster, [1, 2], "stale")
    restart(cluster, 1, 3, 4, 5)
    cluster.isolate([3, 4, 5])
    cluster.elect(3)
    propose_to(cluster, [3, 4, 5], "chosen")

    # Node 2 replaces "stale" in memory only: its disk has room for nothing but promises.
    cluster.instant_disk = False
    cluster.isolate([2, 3])
    cluster.tell_opened(2, 3)
    cluster.run(100)
    assert cluster.terms(2) == [1, 3, 3]
    restart(cluster, 4, 5)
    cluster.isolate([1, 2, 4, 5])
    cluster.tell_closed(3, only=[2])
    cluster.drop_if = lambda letter: isinstance(letter.message, Prepare) and letter.to != 2
    cluster.campaign(1)
    settle_with_disks(cluster, 1)
    cluster.persist_without_space(2)
    cluster.tell_opened(1, 2)
    cluster.settle()
    assert list(cluster.nodes[1].engine.reports) == [2]

    restart(cluster, 2)
    cluster.instant_disk = True
    cluster.delivered.clear()
    cluster.drop_if = lambda _: sum(map(every(Fetch), cluster.delivered)) > 1
    cluster.tell_opened(1, 4)
    cluster.settle()
    (fetched,) = filter(every(Fetched), cluster.delivered)
    assert [entry.payload for entry in fetched.entries] == [b"stale"]

    cluster.drop_if = lambda _: False
    restart(cluster, 1, 4, 5)
    cluster.isolate([1, 4, 5])
    cluster.elect(4)
    assert cluster.nodes[4].applied == ["chosen"]


def adopts_entries_of_an_earlier_campaign(patches: Patches) -> None:
    on_fetched = StudyEngine._on_fetched

    def as_current(self: StudyEngine, message: Fetched) -> None:
        on_fetched(self, replace(message, epoch=self.state.term))

    patches.put(StudyEngine, "_on_fetched", as_current)


@catches(adopts_entries_of_an_earlier_campaign, match="the late answer was adopted")
def test_paxos_a_candidate_ignores_the_answer_to_an_earlier_campaign():
    """It accepts in its ballot only entries that it asked for after this ballot's selection."""
    cluster = led_by_1("paxos")
    propose_to(cluster, [1, 2], "a")
    take_over(cluster, 3, 2, lose=every(Fetched))
    (late,) = filter(every(Fetched), cluster.delivered)
    take_over(cluster, 3, 2, lose=every(Fetch))
    cluster.step(3, Received(2, late))
    assert cluster.terms(3) == [1], "the late answer was adopted"


def goes_on_before_the_adopted_log_is_durable(patches: Patches) -> None:
    advance = StudyEngine._advance_campaign

    def hasty(self: StudyEngine) -> None:
        with Patches() as meanwhile:
            meanwhile.put(StudyEngine, "log_sequence", lambda _self: 0)
            advance(self)

    patches.put(StudyEngine, "_advance_campaign", hasty)


@catches("zab-ranks-by-epoch-alone", goes_on_before_the_adopted_log_is_durable, match=LOST)
def test_zab_a_candidate_stores_the_history_before_it_accepts_the_epoch():
    """A delivered entry survives although a candidate's disk has room for f.a alone."""
    cluster = led_by_1("zab")
    propose_to(cluster, [1, 2], "delivered")
    assert cluster.nodes[1].applied == ["delivered"]
    take_over(cluster, 3, 2, lose=every(Fetched))
    (fetched,) = filter(every(Fetched), cluster.delivered)
    (report,) = filter(every(AckEpoch), cluster.delivered[-4:])
    cluster.instant_disk = False
    cluster.step(3, Received(2, fetched))
    cluster.step(3, Received(2, report))  # a duplicate makes it look at its campaign again
    cluster.persist_without_space(3)
    assert (len(cluster.terms(3)), len(cluster.nodes[3].disk.entries)) == (2, 1)
    cluster.instant_disk = True
    take_over(cluster, 2, 3)
    assert cluster.nodes[2].applied == ["delivered"]
