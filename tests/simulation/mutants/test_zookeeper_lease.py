"""The lease on ZooKeeper, against a model of a follower and its leader in virtual time.

The model has what ``lease.py`` takes from ZooKeeper's source: the follower notes every request and
reports with its reply to a ping; the link keeps order; only reports and handshakes reset the timer.
The link may be cut at any moment, so a lease must never outlast the leader's timer as it stands.
"""

from functools import partial

import pytest

from quorate.client.core import lease, requests
from quorate.client.core.lease import Lease
from quorate.client.core.recipes.contender import ContenderCore
from quorate.lab.simulation.world import World
from quorate.protocol.jute import Reader, encode_buffer, encode_strings
from quorate.protocol.zookeeper import STAT, OpCode, encode_reply
from support.mutants import catches, must_fail
from support.scripted_service import Story

TIMEOUT_MS = 9_000
WRITES = (OpCode.CREATE2, OpCode.DELETE, OpCode.MULTI, OpCode.SET_DATA)
OWN_STAT = STAT.pack(1, 1, 0, 0, 0, 0, 0, 7, 0, 0, 1)


class Follower(Story):
    """Serves one client. The tick is the longest that ZooKeeper allows for its timeout."""

    def __init__(self, seed, latency_ms=5):
        self.world = World(seed)
        self.rng, self.latency_ms, self.is_paused = self.world.rng("test"), latency_ms, False
        super().__init__(request_timeout_ms=100_000)
        self.accept(timeout_ms=TIMEOUT_MS)
        self.world.run(self.now_ms * 1_000)
        self.expiry_ms, self.is_noted = self.now_ms + TIMEOUT_MS, False
        self.arrivals = dict.fromkeys(("up", "down"), 0)
        self.replies, self.name, self.writes = [], b"", 0
        self.world.after(self.rng.draw(TIMEOUT_MS // 4) * 1_000, self.ping)

    def link(self, direction, arrive):
        due_us = self.world.now_us + (1 + self.rng.draw(self.latency_ms)) * 1_000
        self.arrivals[direction] = max(due_us, self.arrivals[direction] + 1)
        self.world.at(self.arrivals[direction], arrive)

    def ping(self):
        self.link("down", self.report)
        self.world.after(TIMEOUT_MS // 4 * 1_000, self.ping)

    def report(self):
        if self.is_noted:
            self.is_noted = False
            self.link("up", self.touch)

    def touch(self):
        self.expiry_ms = self.world.now_ms + TIMEOUT_MS

    def serve(self, asked):
        self.is_noted, body = True, b""
        if asked.opcode == OpCode.CREATE2:
            self.name = Reader(asked.body).string() + b"0000000001"
            body = encode_buffer(self.name) + OWN_STAT
        elif asked.opcode == OpCode.GET_CHILDREN:
            body = encode_strings([self.name[3:]])
        elif asked.opcode in (OpCode.EXISTS, OpCode.SET_DATA):
            body = OWN_STAT
        elif asked.opcode == OpCode.GET_ACL:  # the poll of a watched path
            body = bytes(4) + OWN_STAT
        reply = [encode_reply(asked.xid, 0, 0, body)]
        self.replies.append(reply)
        if asked.opcode in WRITES:
            self.writes += 1
            self.link("up", partial(self.link, "down", partial(reply.append, "committed")))
        else:
            reply.append("read")

    def run(self, duration_ms, until=lambda: False):
        """Let time pass, and check the lease after every step; return the time that it took."""
        began_ms = self.now_ms
        while self.now_ms < began_ms + duration_ms and not until():
            step_ms = 1 if self.replies else 20
            self.world.run(step_ms * 1_000)
            if self.is_paused:
                self.now_ms += step_ms
                continue
            self.pass_time(step_ms)
            while self.asked or (self.replies and len(self.replies[0]) > 1):
                if self.asked:
                    self.serve(self.asked.pop(0))
                else:
                    self.reply_with(self.replies.pop(0)[0])
            assert self.core.lease.until_ms <= self.expiry_ms - TIMEOUT_MS // 10
        return self.now_ms - began_ms

    def pause(self, duration_ms):
        self.run(1_000, until=lambda: not (self.asked or self.replies))
        self.is_paused = True
        self.run(duration_ms)
        self.is_paused = False

    def acquire(self):
        """Return the contender, and how long it took to hold."""
        contender = ContenderCore("/l")
        self.core.enter(contender, self.now_ms)
        self.turn()
        took_ms = self.run(TIMEOUT_MS, until=lambda: contender.was_granted)
        assert contender.was_granted
        return contender, took_ms

    def release(self, contender):
        assert not contender.lost
        self.core.leave(contender, self.now_ms)
        self.turn()
        self.run(100)


@pytest.mark.parametrize("seed", range(40))
def test_a_lease_never_outlasts_the_leaders_timer(seed):
    """And no hold is lost, whether the client was idle, busy or silent before."""
    story = Follower(seed, latency_ms=(5, 40)[seed % 2])
    for _ in range(4):
        story.run(story.rng.draw(TIMEOUT_MS))
        story.submit(requests.exists(b"/a", "/a"))
        story.pause(story.rng.draw(TIMEOUT_MS * 63 // 100))
        contender, _ = story.acquire()
        for _ in range(story.rng.draw(8)):
            story.submit(requests.set_data(b"/a", "/a", b"", None))
            story.run(story.rng.draw(50))
        story.run(story.rng.draw(TIMEOUT_MS))
        story.release(contender)


def counts_from_a_write(patches):
    patches.put(lease._Reports, "ends_ms", 1 << 60)


def does_not_wait_for_a_ping(patches):
    change_reports(patches, _ping_interval_ms=0)


def holds_at_the_end_of_a_silence(patches):
    class Reports(lease._Reports):
        silence_ended_ms = property(lambda _: 0, lambda *_: None)

    patches.put(lease, "_Reports", Reports)


def sweep():
    for seed in range(40):
        test_a_lease_never_outlasts_the_leaders_timer(seed)


@pytest.mark.parametrize(
    "mutant", [counts_from_a_write, does_not_wait_for_a_ping, holds_at_the_end_of_a_silence]
)
def test_without_its_rule_a_lease_outlasts_the_timer(mutant):
    """Some seed of the sweep shows it."""
    must_fail(mutant, sweep)


def change_reports(patches, **values):
    def init(self, *arguments):
        original(self, *arguments)
        vars(self).update(values)

    original = lease._Reports.__init__
    patches.put(lease._Reports, "__init__", init)


@pytest.mark.parametrize("reads", [False, True])
def test_a_client_that_was_not_silent_acquires_at_once(reads):
    """Its pings or reads count, so that one write after the create is enough, or two."""
    story = Follower(1)
    for _ in range(12):
        for _ in range(story.rng.draw(20)):
            if reads:
                story.submit(requests.exists(b"/a", "/a"))
            story.run(700)
        writes = story.writes
        contender, took_ms = story.acquire()
        assert (took_ms < 100, story.writes - writes <= 3) == (True, True)
        story.release(contender)


def test_an_idle_holder_writes_little():
    """At most two writes in each eighth of a timeout."""
    story = Follower(1)
    contender, _ = story.acquire()
    story.run(5 * TIMEOUT_MS)
    assert contender.is_sure(story.now_ms)
    assert story.writes <= 5 * 16


def noted():
    """A lease with a timeout of 1 s, and a request that the follower noted at 2 s."""
    each = Lease()
    each.attached(0, 1, 1_000, is_new=True, is_quorate=False)
    each.note(2_000, 2_001)
    return each


def counts_a_report_that_is_on_its_way(patches):
    original = lease._Reports.prove

    def prove(self, sent_ms, now_ms):
        original(self, sent_ms, now_ms)
        original(self, now_ms + 1, now_ms)

    patches.put(lease._Reports, "prove", prove)


@catches(counts_a_report_that_is_on_its_way)
def test_a_report_counts_after_a_write_that_followed_it():
    """The follower may be cut off with its report on the way; a pipelined write says nothing."""
    each = noted()
    for sent_ms, now_ms in [(2_400, 2_410), (2_410, 2_420)]:
        each.prove(sent_ms, now_ms)
        assert each.until_ms < now_ms
    each.prove(2_411, 2_430)
    assert each.until_ms == 2_900


def trusts_a_handshake(patches):
    original = Lease.attached
    patches.put(Lease, "attached", lambda *args, **kw: original(*args, **kw | {"is_new": True}))


@catches(trusts_a_handshake)
def test_a_resumed_session_counts_after_a_write():
    """A deposed leader answers handshakes, but commits nothing."""
    each = noted()
    each.attached(3_000, 3_001, 1_000, is_new=False, is_quorate=False)
    assert (each.until_ms, each.is_fresh(3_001)) == (500, False)
    each.prove(3_001, 3_010)
    assert (each.until_ms, each.is_fresh(3_010)) == (3_501, True)
