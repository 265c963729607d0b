"""A node's verdicts on contenders, compared with what a listing would tell them."""

import random

import pytest

from quorate.client.core import requests
from quorate.protocol import recipe_layout as layout
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.lock_grants import BLOCKED, GRANTED, UNDECIDED, VERDICT_EVENT, parse_ruling
from quorate.protocol.zookeeper import ErrorCode, EventType, OpCode, decode_event
from quorate.tree import lock_queue
from quorate.tree.limits.work import REQUEST_WORK
from quorate.tree.watching.watches import ClientWatches

CONTENDER, PERSISTENT = 3, 2  # create modes


class Asker:
    """A connection that keeps the latest verdict on each name."""

    def __init__(self, client):
        self.client, self.session, self.verdicts = client, client.session, {}

    def notify(self, frame):
        event_type, path, _ = decode_event(frame)
        verdict = self.verdicts.pop(name := path[3:].decode())
        if event_type != EventType.DELETED:
            assert verdict == BLOCKED
            self.verdicts[name] = event_type - VERDICT_EVENT

    def ask(self, name):
        out, part = [], wire.Part(OpCode.MAY_HOLD, requests.may_hold(b"/l", "", name).body)
        self.client.tree.read(self.session, part.frame(1), self, out)
        reply = wire.decode_reply(out[0])
        if reply.error:
            return reply.error
        verdict, name = parse_ruling(reply.body, 0)
        if verdict != UNDECIDED:
            self.verdicts[name] = verdict
        return verdict

    def contend(self, prefix="__lock__", mode=CONTENDER, **options):
        self.client.create(b"/l/" + prefix.encode(), b"", mode, **options)
        return self.ask(prefix)


@pytest.fixture
def watches():
    return ClientWatches()


@pytest.fixture
def asker(client):
    client.create(b"/l")
    return Asker(client)


@pytest.mark.parametrize(
    ("labels", "permits"), [(["__lock__", "__rlock__"], 1), (["-of3__lock__"], 3)]
)
@pytest.mark.parametrize("seed", range(5))
def test_the_verdicts_are_those_of_a_listing(asker, client, watches, labels, permits, seed):
    """Also with contenders that never ask, other children, and multis that fail."""
    rng, live = random.Random(seed), []
    for _ in range(200):
        names = client.names(b"/l")
        leaving = [wire.delete(b"/l/" + it) for it in rng.sample(names, min(len(names), 2))]
        if rng.random() < 0.55:
            mode = rng.choice([CONTENDER] * 5 + [PERSISTENT])
            name = client.create(b"/l/" + rng.choice(labels).encode(), b"", mode)[3:].decode()
            if mode == CONTENDER:
                live.append(name)
                assert rng.random() < 0.3 or asker.ask(name[:-10]) != UNDECIDED
        else:
            client.write(wire.multi(leaving + [wire.delete(b"/no")] * (rng.random() < 0.4)))
        live = [name for name in live if client.stat(b"/l/" + name.encode())]
        for name, verdict in asker.verdicts.items():
            ahead = live[: live.index(name)]
            if layout.SHARED in name:
                ahead = [each for each in ahead if layout.SHARED not in each]
            assert verdict == (GRANTED if len(ahead) < permits else BLOCKED)
    client.write(wire.multi([wire.delete(b"/l/" + name) for name in client.names(b"/l")]))
    assert not (watches.queues or watches.data or asker.verdicts)


@pytest.mark.parametrize(
    ("other", "mode"),
    [(b"_c_1-lock-", CONTENDER), (b"-of2__lock__", CONTENDER), (b"__lock__0000000000.delay9", 0)],
)
def test_an_irregular_queue_is_left_to_the_contender(asker, client, other, mode):
    """Curator's name, another number of permits, the marker of a lost hold."""
    client.create(b"/l/" + other, b"", mode)
    assert asker.contend() == UNDECIDED


def test_a_verdict_needs_the_right_to_list_and_to_read_the_contender(asker, client, watches):
    """A refusal leaves no watch."""
    unreadable = wire.encode_acl((30, "world", "anyone"))
    assert asker.contend(acl=unreadable) == ErrorCode.NO_AUTH
    client.write(wire.set_acl(b"/l", unreadable))
    assert asker.contend() == ErrorCode.NO_AUTH
    assert not (watches.data or watches.queues)


def test_a_client_is_charged_exactly_when_the_index_is_built(asker, client, watches, monkeypatch):
    """A rebuild counts too, and a queue that is too long for an index costs nothing."""

    def charged():
        client.tree.state.work.left = 0
        asker.contend()
        return -client.tree.state.work.left // REQUEST_WORK

    assert [charged(), charged(), charged()] == [0, 2, 0]
    watches.queues[b"/l"].size -= 1  # as after a child has come without an event
    assert charged() == 4
    watches.queues.clear()
    monkeypatch.setattr(lock_queue, "CHILDREN_MAX", 4)
    assert charged() == 0


def test_a_closed_connection_gets_no_verdict(asker, client, watches):
    """Nor does its watch stay behind."""
    assert [asker.contend(), asker.contend()] == [GRANTED, BLOCKED]
    watches.drop(asker)
    client.write(wire.delete(b"/l/__lock__0000000000"))
    assert (asker.verdicts["__lock__0000000001"], watches.data) == (BLOCKED, {})
