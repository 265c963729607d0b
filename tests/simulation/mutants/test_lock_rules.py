"""Rules of locks that the simulator's checkers do not reach: here the test plays the service.

Each scenario passes as the code is, and fails with its mutant. The other mutants of locks are in
``quorate.lab.mutants.locks``.
"""

from itertools import product

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.lease import Lease
from quorate.client.core.lease_keeper import LeaseKeeper
from quorate.client.core.participants import Participants
from quorate.client.core.recipes import contender as contender_module
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Participant, Stage
from quorate.client.core.session import SessionCore
from quorate.client.core.traffic import Traffic
from quorate.protocol import recipe_layout as layout
from quorate.protocol.jute import Reader, encode_strings
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.service.sessions.hangups import HangupTimers
from support.mutants import catches
from support.scripted_contest import (
    HANGUP_MS,
    OTHER,
    TIMEOUT_MS,
    ZOOKEEPER,
    Contest,
    ephemeral,
    holding,
    wrap,
)
from support.scripted_service import stat

# ---- the queue ---------------------------------------------------------------------------------


def holds_without_finding_itself(patches):
    def create(original, self):
        yield from original(self)
        self._first_listing.append(self._name)

    wrap(patches, Participant, "_create", create)


@catches(holds_without_finding_itself)
def test_a_contender_that_the_listing_lacks_does_not_hold():
    """Its znode was deleted before it was watched, so others no longer wait for it."""
    contest = Contest().created()
    contest.answer(encode_strings([]))
    assert not contest.contender.was_granted


def trusts_a_spent_counter(patches):
    patches.put(layout, "has_spent_number", lambda _names: False)


@catches(trusts_a_spent_counter)
def test_the_older_znode_holds_where_the_counter_is_spent():
    """ZooKeeper repeats its last number, and mixes negative ones in."""
    numbers = (b"2147483647", b"-2147483648", b"-2147483647")
    for own, other, czxid in product(numbers, numbers, (4, 6)):
        contest = Contest(ZOOKEEPER).created(own, czxid=5).listed(b"other__lock__" + other)
        while contest.asked:
            is_own = contest.name in contest.asked[0].body
            contest.answer(ephemeral(czxid=5 if is_own else czxid))
        assert contest.contender.was_granted is (czxid > 5)


def test_a_contender_waits_where_numbers_have_eleven_digits():
    """quorate's counter goes on after 9999999999."""
    contest = Contest().created(b"10000000001").listed(b"other__lock__10000000000")
    assert not contest.contender.was_granted


CURATOR = b"_c_01234567-89ab-cdef-0123-456789abcdef-"
GO = b"_c_0123456789abcdef0123456789abcdef-lock-"


def sees_only_its_own_kind(patches):
    patches.put(layout, "_MEANINGS", {})


@catches(sees_only_its_own_kind)
def test_contenders_of_curator_and_go_are_waited_for():
    """Only readers pass a reader."""
    labels = (b"lock-", b"latch-", b"__WRIT__", b"__READ__")
    for prefix, shared in product((GO, *(CURATOR + label for label in labels)), (False, True)):
        contest = Contest(shared=shared).created().listed(prefix + b"0000000004")
        assert contest.contender.was_granted is (shared and b"READ" in prefix)


def waits_in_front_of_curator(patches):
    patches.put(layout, "label_among", lambda *_, **__: "")


@catches(waits_in_front_of_curator)
def test_a_contender_behind_curators_queues_again_under_its_label():
    """Curator would wait for the first name, which waits for Curator."""
    for label, own in [(b"lock-", b"-lock-"), (b"latch-", b"-latch-"), (b"__READ__", b"-__WRIT__")]:
        contest = Contest().created().listed(CURATOR + label + b"0000000004")
        while contest.opcodes()[:1] == [OpCode.EXISTS]:
            contest.answer(ephemeral())
        assert contest.asked
        while contest.opcodes()[0] in (OpCode.REMOVE_WATCHES, OpCode.DELETE):
            contest.answer()
        assert Reader(contest.asked[0].body).string().endswith(own)


@pytest.mark.parametrize(
    "other", [GO + b"0000000004", CURATOR + b"lock-0000000006", b"a" * 32 + b"-lock-0000000003"]
)
def test_a_contender_keeps_the_name_that_kazoo_sees_if_it_can(other):
    """The Go client orders it by its number, and a later contender of Curator waits rightly."""
    contest = Contest().created().listed(OTHER, other)
    assert contest.opcodes() == [OpCode.EXISTS, OpCode.EXISTS]


def ignores_other_numbers_of_permits(patches):
    def all_alike(_self, places, *_):
        yield from ()
        return places

    patches.put(Participant, "_with_same_count", all_alike)


@catches(ignores_other_numbers_of_permits)
def test_a_semaphore_does_not_hold_beside_an_exclusive_lock():
    """A living contender with another number of permits is an error."""
    contest = Contest(permits=2).created().listed(OTHER)
    assert not contest.contender.was_granted
    contest.answer(ephemeral(9))
    assert isinstance(contest.contender.error, quorate.UsageError)


def holds_in_another_session(patches):
    is_present = property(lambda self: self.stage is not Stage.LEAVING and self._owner is not None)
    patches.put(Participant, "_is_present", is_present)


@catches(holds_in_another_session)
def test_a_waiter_does_not_hold_with_the_znode_of_an_expired_session():
    """The node of its new session lags, and still lists that znode."""
    contest = Contest().created()
    contest.break_off()
    contest.expire()
    assert contest.opcodes() == [OpCode.GET_CHILDREN]
    contest.listed().found()
    assert not contest.contender.was_granted


def searches_without_a_sync(patches):
    def search(self):
        for name in (yield from self._list()):
            if name.startswith(self._prefix):
                yield from self._delete(name)

    patches.put(Participant, "_search", search)


@catches(searches_without_a_sync)
def test_the_search_for_an_unanswered_create_sees_beyond_a_lagging_node():
    """The node lists the znode only after a sync; left behind, it would block the lock."""
    contest = Contest()
    contest.core.leave(contest.contender, contest.now_ms)
    contest.break_off()
    contest.resume()
    contest.answer()
    contest.answer(stat(pzxid=9))  # another child has changed, so the create stays in doubt
    contest.answer(encode_strings([]))  # the listing that went with it
    contest.pass_time(100)
    has_synced = contest.opcodes() == [OpCode.SYNC]
    if has_synced:
        contest.answer()
    contest.answer(encode_strings([contest.name] if has_synced else []))
    assert contest.opcodes() == [OpCode.DELETE]


def orders_a_stamp_by_its_date(patches):
    def end_of_delay(original, self, marker, found):
        return original(self, marker, found._replace(mzxid=0))

    wrap(patches, ContenderCore, "_end_of_delay", end_of_delay)


@catches(orders_a_stamp_by_its_date)
def test_a_date_that_went_back_does_not_shorten_a_delay():
    """A contender that came before the marker's stamp deducts nothing, whatever the dates say."""
    contest = Contest().created(czxid=5, ctime=60_000).listed(OTHER + b".delay2000")
    contest.answer(ephemeral())
    contest.answer(stat(zxid=6, version=1))
    contest.idle(1_900)
    assert contest.opcodes() == []
    contest.idle(100)
    contest.listed(OTHER + b".delay2000")
    assert contest.opcodes() == [OpCode.DELETE]


# ---- the lease ---------------------------------------------------------------------------------


def holds_with_the_rest_of_a_lease(patches):
    def is_fresh(self, now_ms):
        return self._lapsed_ms is None and self.until_ms > now_ms

    patches.put(Lease, "is_fresh", is_fresh)


@catches(holds_with_the_rest_of_a_lease)
def test_a_hold_does_not_begin_with_the_rest_of_a_lease():
    """A long wait leaves 100 ms of it, and a healthy node takes 200 ms for the next write."""
    contest = Contest().created()
    contest.idle(8_000)
    contest.listed().idle(200)
    while contest.asked:
        contest.answer(b"" if contest.opcodes()[0] == OpCode.MULTI else ephemeral())
    assert (contest.contender.lost, contest.contender.stage) == ("", Stage.HOLDING)


def trusts_the_first_write_after_a_lapse(patches):
    def prove(self, sent_ms, _now_ms):
        self.proved_ms = max(self.proved_ms, sent_ms)

    patches.put(Lease, "prove", prove)


@catches(trusts_the_first_write_after_a_lapse)
def test_one_write_after_a_lapse_does_not_grant_a_hold():
    """The leader may have ordered it just before an expiry that it had already decided."""
    contest = Contest().created()
    contest.idle(TIMEOUT_MS)
    contest.listed()
    assert contest.answer().opcode == OpCode.MULTI
    assert not contest.sure_for_ms
    contest.answer()
    assert contest.sure_for_ms


def renews_its_lease_with_reads(patches):
    renew_with(patches, requests.Kind.READ)


def renews_its_lease_with_refusals(patches):
    renew_with(patches, requests.Kind.WRITE)


@catches(renews_its_lease_with_reads, renews_its_lease_with_refusals)
def test_reads_and_refused_writes_do_not_renew_the_lease():
    """A node that is cut off gives these answers while the leader expires the session."""
    contest = holding()
    contest.pass_time(1_000)
    left_ms = contest.sure_for_ms
    contest.submit(requests.exists(b"/a", "/a"))
    contest.write()
    contest.answer(stat())
    contest.answer(error=ErrorCode.THROTTLED_OP)
    assert contest.sure_for_ms == left_ms


def renew_with(patches, kind):
    def receive(original, self, frame, now_ms):
        if self._sent and self._sent[0].kind is kind:
            self.lease.prove(now_ms, now_ms)
        original(self, frame, now_ms)

    wrap(patches, Traffic, "receive", receive)


def takes_zookeeper_for_quorate(patches):
    def attached(original, *args, **named):
        original(*args, **named | {"is_quorate": True})

    wrap(patches, Lease, "attached", attached)


@catches(takes_zookeeper_for_quorate)
def test_on_zookeeper_a_hold_lasts_half_a_timeout():
    """Its leader may hear of the client's last write only half a timeout later."""
    assert holding(ZOOKEEPER).sure_for_ms == TIMEOUT_MS // 2


def revives_a_lapsed_hold(patches):
    patches.put(LeaseKeeper, "check_lease", lambda _self: None)


@catches(revives_a_lapsed_hold)
def test_a_hold_that_outlasted_its_lease_does_not_come_back():
    """After a pause, the answer to an earlier probe is read before any timer runs."""
    contest = holding()
    contest.pass_time(2_100)
    contest.now_ms += contest.sure_for_ms
    assert contest.answer().opcode == OpCode.MULTI
    assert not contest.sure_for_ms


def keeps_a_hold_at_an_expiry(patches):
    patches.put(Participants, "end_session", lambda _self: None)
    patches.put(Lease, "end", lambda _self: None)


def sends_a_holders_write_in_the_next_session(patches):
    def submit(original, self, request, now_ms):
        original(self, request, now_ms)
        request.is_bound = False

    wrap(patches, SessionCore, "submit", submit)


@catches(keeps_a_hold_at_an_expiry, sends_a_holders_write_in_the_next_session)
def test_a_hold_and_its_writes_end_with_the_session():
    """A session that ends early, as after a restore, hands neither on to the next one."""
    contest = holding()
    contest.break_off()
    write = contest.write()
    contest.expire()
    assert (contest.sure_for_ms, contest.contender.lost) == (0, "the session has expired")
    assert isinstance(contest.outcome(write), quorate.ExpiredBefore)


def deletes_a_lost_znode_at_once(patches):
    patches.put(contender_module, "MARGIN_PARTS", 1 << 30)


@catches(deletes_a_lost_znode_at_once)
def test_a_lost_holder_has_time_to_stop_before_its_znode_goes():
    """The session lives on, so the deletion would let the next contender in at once."""
    contest = holding()
    contest.break_off()
    contest.pass_time(contest.sure_for_ms)
    contest.resume()
    assert contest.contender.lost
    for is_due in (False, True):
        while contest.asked and OpCode.DELETE not in contest.opcodes():
            contest.answer(stat())
        assert (OpCode.DELETE in contest.opcodes()) is is_due
        contest.pass_time(TIMEOUT_MS // 10)


# ---- hang-up timeouts --------------------------------------------------------------------------


def shortens_the_hangup_timeout(patches):
    def start(original, self, session_id, connection, timeout_ms):
        original(self, session_id, connection, timeout_ms // 2)

    wrap(patches, HangupTimers, "start", start)


def counts_a_hangup_from_the_last_tick(patches):
    def start(original, self, *args):
        original(self, *args)
        self.advance(0)

    wrap(patches, HangupTimers, "start", start)


@catches(counts_a_hangup_from_the_last_tick, shortens_the_hangup_timeout)
def test_a_hangup_timer_starts_at_the_next_tick():
    """Time from before the hang-up would end the session while its holder is still sure."""
    timers = HangupTimers(1)
    timers.start(7, 1, HANGUP_MS)
    assert [timers.advance(passed_ms) for passed_ms in (400, HANGUP_MS, 1)] == [[], [], [(7, 1)]]
