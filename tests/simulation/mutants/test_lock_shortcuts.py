"""What a lock costs in requests and round trips, and the rules that make each saving safe."""

import pytest

from quorate.client.core import requests
from quorate.client.core.one_shot_watches import OneShotWatches
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.core.watching import WatchInbox, Watching
from quorate.protocol import recipe_layout as layout
from quorate.protocol.jute import Reader, encode_buffer
from quorate.protocol.zookeeper import ErrorCode, EventType, OpCode
from support.mutants import catches
from support.scripted_contest import QUORATE, ZOOKEEPER, Contest, holding, wrap
from support.scripted_service import stat

SERVICES = pytest.mark.parametrize("service", [QUORATE, ZOOKEEPER], ids=["quorate", "zookeeper"])
CHILDREN, DELETED = EventType.CHILDREN_CHANGED, EventType.DELETED


def other(number, label=layout.EXCLUSIVE, *, has_delay=False):
    return f"{layout.prefix_of(number, label, has_delay=has_delay)}{number:010}".encode()


def asks_for_a_watch(asked):
    return asked.body.endswith(b"\1")


def release(contest):
    """Return the opcodes that it takes."""
    contest.core.leave(contest.contender, contest.now_ms)
    contest.turn()
    opcodes = contest.opcodes()
    while contest.asked:
        contest.answer()
    assert (contest.contender.stage, len(contest.core.one_shots)) == (Stage.OUT, 0)
    return opcodes


# ---- a free lock -------------------------------------------------------------------------------


@SERVICES
@pytest.mark.parametrize("options", [{}, {"shared": True}, {"permits": 3}, {"wait": False}])
def test_a_free_lock_takes_three_requests_in_two_round_trips(service, options):
    """The listing goes out with the create, and the release is one delete."""
    contest = Contest(service, **options)
    assert contest.opcodes() == [OpCode.CREATE2, OpCode.GET_CHILDREN]
    contest.created().listed()
    assert (contest.contender.stage, contest.asked) == (Stage.HOLDING, [])
    assert release(contest) == [OpCode.DELETE]


def takes_a_watch_for_granted(patches):
    patches.put(ContenderCore, "_is_watched", True)


@catches(takes_a_watch_for_granted)
def test_a_holder_watches_its_own_znode_once_the_queue_has_changed():
    """The listing's watch fires once, and does not say which child came or went."""
    contest = holding().event(CHILDREN)
    assert [asks_for_a_watch(asked) for asked in contest.asked] == [True]
    contest.found().event(DELETED, contest.name)
    assert contest.contender.lost == "its znode was deleted"


def test_a_holder_watches_its_znode_if_the_queue_changed_while_it_renewed_its_lease():
    """On ZooKeeper it sleeps between two writes, and the event ends that sleep."""
    contest = holding(ZOOKEEPER)
    release(contest)
    contest.idle(8_000)
    contest.enter()
    assert not contest.created().listed().contender.was_granted
    contest.event(CHILDREN)
    while not contest.contender.was_granted:
        contest.pass_time(10)
        if contest.opcodes() == [OpCode.MULTI]:
            contest.answer()
    assert [asks_for_a_watch(asked) for asked in contest.asked] == [True]


def test_a_holder_finds_that_the_change_of_the_queue_was_its_own_deletion():
    """It also removes the watch that the read has left on the missing znode."""
    contest = holding().event(CHILDREN)
    contest.answer(error=ErrorCode.NO_NODE)
    assert contest.contender.lost == "its znode was deleted"
    assert contest.opcodes() == [OpCode.REMOVE_WATCHES]


@pytest.mark.parametrize("is_in_transaction", [False, True])
def test_a_caller_that_deletes_its_own_znode_has_lost_the_hold_before_the_reply(is_in_transaction):
    """The read that watches the znode goes first, in the same packet."""
    contest = holding()
    request = requests.delete(b"/l/" + contest.name, "", None)
    if is_in_transaction:
        request = requests.Multi([requests.set_data(b"/a", "/a", b"", None), request])
    contest.submit(request)
    assert contest.opcodes() == [OpCode.EXISTS, request.opcode]
    assert contest.found().event(DELETED, contest.name).contender.lost


@catches(takes_a_watch_for_granted)
def test_a_contender_that_expected_a_queue_watches_its_znode_before_it_holds():
    """After a wait, the next listing at that path has no watch; after a free lock it has one."""
    contest = Contest().created().listed(other(4)).found().event(DELETED, other(4))
    release(contest)
    contest.enter()
    assert not asks_for_a_watch(contest.asked[1])
    assert not contest.created().listed().contender.was_granted
    assert contest.found().contender.was_granted
    release(contest)
    contest.enter()
    assert asks_for_a_watch(contest.asked[1])


def beside_a_callers_watch(*, recursive=False):
    contest, inbox = holding(), WatchInbox(b"/l", 0, recursive=recursive)
    release(contest)
    contest.core.watching.add(inbox)
    contest.enter()
    return contest, inbox


def replaces_a_persistent_watch(patches):
    patches.put(Watching, "has", lambda *_: False)


@catches(replaces_a_persistent_watch)
def test_a_contender_sets_no_watch_where_a_caller_has_one():
    """ZooKeeper before 3.9 would turn the caller's persistent watch into a one-shot watch."""
    contest, _ = beside_a_callers_watch()
    assert not asks_for_a_watch(contest.asked[1])
    assert contest.created().listed().event(CHILDREN).opcodes() == [OpCode.EXISTS]


def needs_an_event_of_the_parent(patches):
    def on_event(original, self, event_type, wire_path):
        if wire_path in self._by_path:
            original(self, event_type, wire_path)

    wrap(patches, OneShotWatches, "on_event", on_event)


@catches(needs_an_event_of_the_parent)
def test_a_callers_recursive_watch_serves_a_holder_too():
    """It reports the child, and no change of the parent."""
    contest, _ = beside_a_callers_watch(recursive=True)
    contest.created().listed().event(DELETED, contest.name)
    assert contest.opcodes() == [OpCode.EXISTS]


def relies_on_a_removed_watch(patches):
    patches.put(OneShotWatches, "fire", lambda *_: None)


@catches(relies_on_a_removed_watch)
def test_a_holder_watches_again_when_a_caller_removes_the_watch_that_it_used():
    """The removal takes all kinds of watches from that path."""
    contest, inbox = beside_a_callers_watch()
    contest.created().listed().core.unwatch(inbox)
    contest.turn()
    assert contest.opcodes() == [OpCode.REMOVE_WATCHES, OpCode.EXISTS]


# ---- a hand-over -------------------------------------------------------------------------------


@SERVICES
@pytest.mark.parametrize("shared", [False, True])
def test_the_next_waiter_holds_on_the_event_without_a_request(service, shared):
    """A wait behind any number of others takes two listings and three watches."""
    contest = Contest(service, shared=shared).created().listed(*map(other, (1, 2, 3, 4)))
    assert contest.opcodes() == [OpCode.EXISTS] * 3
    assert contest.found().event(DELETED, other(3)).opcodes() == [OpCode.GET_CHILDREN]
    assert (contest.listed(other(4)).contender.stage, contest.asked) == (Stage.WAITING, [])
    contest.event(DELETED, other(4))
    assert (contest.contender.stage, contest.asked) == (Stage.HOLDING, [])
    assert release(contest) == [OpCode.DELETE]


def test_a_waiter_for_a_permit_holds_on_the_event():
    """Any of the holders may leave; the watch on the other one is removed afterwards."""
    first, second = (other(number, layout.label_of(layout.EXCLUSIVE, 2)) for number in (3, 4))
    contest = Contest(permits=2).created().listed(first, second).found().event(DELETED, first)
    assert (contest.contender.stage, contest.opcodes()) == (Stage.HOLDING, [OpCode.REMOVE_WATCHES])


@catches("takes-over-without-listing")
def test_a_waiter_that_leaves_hands_nothing_over():
    """The holder before it is still there."""
    contest = Contest().created().listed(other(3), other(4)).found().event(DELETED, other(4))
    assert (contest.contender.stage, contest.opcodes()) == (Stage.WAITING, [OpCode.GET_CHILDREN])


@catches("takes-over-from-a-holder-with-a-delay")
def test_a_waiter_lists_again_after_a_holder_that_may_have_had_a_delay():
    """Earlier releases have such names too, with or without a delay."""
    holder = other(4, has_delay=True)
    contest = Contest().created().listed(holder).found().event(DELETED, holder)
    assert (contest.contender.stage, contest.opcodes()) == (Stage.WAITING, [OpCode.GET_CHILDREN])


def takes_any_event_for_a_deletion(patches):
    def on_event(original, self, kind, name):
        self._gone.add(name)
        original(self, kind, name)

    wrap(patches, ContenderCore, "on_event", on_event)


@catches(takes_any_event_for_a_deletion)
def test_a_change_of_the_holders_data_hands_nothing_over():
    """A job's leader writes to its znode. The waiter watches that znode again."""
    contest = Contest().created().listed(other(4)).found().event(EventType.DATA_CHANGED, other(4))
    assert not contest.contender.was_granted
    assert contest.listed(other(4)).opcodes() == [OpCode.EXISTS]


def test_a_waiter_whose_lease_is_old_writes_before_it_holds():
    """The event says nothing about its own session."""
    contest = Contest().created().listed(other(4)).found()
    contest.idle(5_000)
    contest.event(DELETED, other(4))
    assert (contest.contender.stage, contest.opcodes()) == (Stage.WAITING, [OpCode.MULTI])


def test_a_waiter_that_gives_up_removes_its_watches():
    """The delete of its own znode consumes the watch on that one."""
    contest = Contest().created().listed(other(3), other(4)).found()
    assert release(contest) == [OpCode.REMOVE_WATCHES, OpCode.REMOVE_WATCHES, OpCode.DELETE]


def test_the_first_use_of_a_path_creates_only_what_is_missing():
    """A lock for a new key pays for no attempts to create the paths above it."""
    contest = Contest(root="/app/locks")
    contest.answer(error=ErrorCode.NO_NODE)
    contest.answer(error=ErrorCode.NO_NODE)
    made = contest.answer(encode_buffer(b"/app/locks/l") + stat())
    assert Reader(made.body).string() == b"/app/locks/l"
    assert contest.opcodes() == [OpCode.CREATE2, OpCode.GET_CHILDREN]
