"""What the answer of a node that was dialled means for this one."""

import pytest

from quorate.cluster.peer_checks import DialOutcome, PeerChecks, Refusal, verdict_on
from quorate.errors import WrongDirectory
from quorate.protocol.peer import Hello
from quorate.replication.incarnations import closing_incarnation
from quorate.replication.log_state import LEVEL_MIN, LogState
from support.mutants import catches

OWN = Hello("cluster", 1, "11" * 16, incarnation=5, boot_nonce=1)
TWO = Hello("cluster", 2, "22" * 16, incarnation=9, boot_nonce=2)
LATER, FOR_EVER = Refusal("not now", is_final=False), Refusal("lost its disk", is_final=True)


def checks() -> PeerChecks:
    """Those of node 1, which has met node 2 at its ninth start."""

    def check_directory(node_id: int, directory_id: bytes) -> None:
        if directory_id != bytes((node_id * 17,)) * 16:
            raise WrongDirectory(f"node {node_id} has another directory")

    made = PeerChecks(OWN, check_directory)
    assert made.check(TWO, None) is None
    return made


@pytest.mark.parametrize(
    ("refusal", "answered"),
    [(None, DialOutcome.LINKED), (LATER, DialOutcome.REFUSED), (FOR_EVER, DialOutcome.STOP)],
)
def test_the_node_that_was_meant_is_believed(
    refusal: Refusal | None, answered: DialOutcome
) -> None:
    """It welcomes this node, refuses it for now, or says that its directory is the wrong one."""
    found, words = checks().check_answer(2, TWO, refusal, None)
    assert found is answered
    assert words == (f"refuses this node: {refusal.reason}" if refusal else "")


@pytest.mark.parametrize(
    "hello",
    [
        TWO._replace(cluster_id="another"),
        TWO._replace(cluster_id=""),
        TWO._replace(node_id=3, directory_id="33" * 16),
        TWO._replace(directory_id="77" * 16),
        TWO._replace(incarnation=8),
        TWO._replace(boot_nonce=3),
        OWN,
    ],
    ids=["cluster", "not founded", "node", "directory", "older copy", "running copy", "itself"],
)
def test_words_of_a_node_that_is_refused_itself_stop_nobody(hello: Hello) -> None:
    """Whatever it says: the node that was meant must be at another address."""
    for refusal in (LATER, FOR_EVER):
        assert checks().check_answer(2, hello, refusal, None)[0] is DialOutcome.ANOTHER
    if hello.cluster_id:
        is_copy = (hello.cluster_id, hello.node_id) == (TWO.cluster_id, 2)
        expected = DialOutcome.COPY if is_copy else DialOutcome.ANOTHER
        assert checks().check_answer(2, hello, None, None)[0] is expected


def only_hangs_up(patches):
    check_answer = PeerChecks.check_answer

    def silent(*given):
        return DialOutcome.ANOTHER, check_answer(*given)[1]

    patches.put(PeerChecks, "check_answer", silent)


@catches(only_hangs_up)
@pytest.mark.parametrize(
    "change", [{"directory_id": "77" * 16}, {"incarnation": 8}, {"boot_nonce": 3}]
)
def test_a_copy_that_is_dialled_gets_the_verdict_that_it_would_get_if_it_dialled(change) -> None:
    """It may know no current member."""
    hello = TWO._replace(**change)
    answered, reason = checks().check_answer(2, hello, None, None)
    assert answered is DialOutcome.COPY
    assert verdict_on(reason) == checks().check(hello, None)
    assert checks().check_answer(2, hello, LATER, None)[0] is DialOutcome.ANOTHER


def test_who_cannot_be_linked_for_now_is_at_the_right_address() -> None:
    """Its former process is still linked, or its release is too new."""
    restarted = TWO._replace(incarnation=10, boot_nonce=3)
    for hello, linked in ((restarted, TWO), (TWO._replace(version=900, version_min=900), None)):
        for refusal in (None, FOR_EVER):
            assert checks().check_answer(2, hello, refusal, linked)[0] is DialOutcome.REFUSED


def test_the_log_knows_an_old_copy_that_nobody_here_met() -> None:
    """All others were started again since; and they hear of starts that may link."""
    log, heard = {2: 8, 3: closing_incarnation(0), 4: (9 << 24) + 1}, []
    made = PeerChecks(
        OWN, lambda *_: None, lambda node: log.get(node, 0), lambda *start: heard.append(start)
    )
    copy = made.check(TWO._replace(incarnation=7), None)
    assert copy is not None
    assert copy.is_final
    assert "says this is start 7 of its data directory, but start 8 was seen" in copy.reason
    assert made.check(TWO, None) is None  # its first batch of this start is still to come
    log[2] = 10
    assert made.check(TWO._replace(incarnation=10, boot_nonce=7), None) is None  # it has come
    assert made.check(TWO._replace(node_id=3), None) is None  # removed: it links, and is told so
    assert made.check(TWO._replace(node_id=4), None) is None  # directories are told apart by id
    assert heard == [(2, 9), (2, 10), (3, 9), (4, 9)]


@pytest.mark.parametrize("level", range(LEVEL_MIN))
def test_a_node_from_before_the_lowest_level_gets_no_link_and_keeps_running(level) -> None:
    """Also at its own level, where a final refusal would stop the cluster that still serves."""
    state, hello = LogState(), TWO._replace(level=level)
    state.level = level
    made = PeerChecks(OWN, lambda *_: None, why_not=state.why_not_member)
    refusal = made.check(hello, None)
    assert "stop all nodes, and start them all with this release" in refusal.reason
    assert not refusal.is_final
    assert made.check_answer(2, hello, None, None) == (DialOutcome.REFUSED, refusal.reason)
    assert made.check(TWO._replace(level=LEVEL_MIN), None) is None


def test_a_node_whose_release_is_too_old_is_told_to_stop_and_is_at_the_right_address() -> None:
    """It cannot apply what the cluster does; who dials it keeps its address."""
    made = PeerChecks(
        OWN, lambda *_: None, why_not=lambda level, who: "" if level > 3 else f"{who}: too old"
    )
    older = TWO._replace(level=3)
    assert made.check(older, None) == Refusal("node 2: too old", is_final=True)
    assert made.check_answer(2, older, None, None) == (DialOutcome.REFUSED, "node 2: too old")
    newer = TWO._replace(level=4)
    assert made.check(newer, None) is None
    assert made.check_answer(2, newer, None, None) == (DialOutcome.LINKED, "")
