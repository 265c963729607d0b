"""Merging values in a node: what it keeps of replicas, what it answers, and bad input."""

from contextlib import suppress
from dataclasses import make_dataclass
from random import Random

import pytest

from quorate.client.core.merging.replica_data import ReplicaData
from quorate.errors import RemoteProtocolError
from quorate.merging import Count
from quorate.merging.state import State
from quorate.protocol import merging_rows as rows
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.merging import (
    ADD,
    CHECKS_LOSSES,
    JOIN,
    LEAVE,
    SEAL,
    Delta,
    encode_delta,
    encode_deltas,
    parse_answer,
)
from quorate.protocol.zookeeper import ErrorCode, OpCode, Permission
from quorate.service import relay
from quorate.tree.merging import exchanges
from quorate.tree.refused import Refused
from quorate.tree.tree import Tree
from support.group_trees import Caller
from support.mutants import catches

PATH = encode_buffer(b"/v")
ONE = b'sum ["n"]\t1\n'


def exchange(step, replica, number=0, lines=b""):
    delta = encode_delta(Delta(b"%016x" % replica, 0, number, 0, lines))
    return wire.Part(OpCode.EXCHANGE, PATH + INT.pack(step) + delta)


def changes(caller, since=0):
    return parse_answer(
        caller.ask(wire.Part(OpCode.CHANGES, PATH + LONG.pack(since) + b"\0")).body, 0
    )


def stored(caller):
    return rows.parse(changes(caller).lines.removeprefix(rows.HEAD))


@pytest.fixture
def caller():
    made = Caller(Tree())
    made.tree.begin_batch(0, 2)
    made.do(wire.create(b"/v", b""), exchange(JOIN, 0))
    return made


def test_an_answer_has_what_changed_until_another_write_intervenes(caller):
    """Then it has the whole value."""
    caller.do(exchange(ADD, 0, 1, b"".join(b'set ["s",%d]\t1\n' % n for n in range(500))))
    before = changes(caller)
    caller.do(exchange(ADD, 0, 2, ONE), exchange(ADD, 0, 3, ONE), exchange(ADD, 0, 3, ONE))
    assert sorted(rows.parse(changes(caller, before.version).lines).values()) == [b"2", b"3 0"]
    caller.do(wire.set_data(b"/v", before.lines), exchange(ADD, 0, 4, ONE))
    assert changes(caller, before.version) == changes(caller)


def test_dead_replicas_are_forgotten_and_their_deltas_void(caller, monkeypatch):
    """Beyond a number, and after a week; one with a session stays."""
    monkeypatch.setattr(exchanges, "ABSENT_MAX", 5)
    caller.do(wire.create(b"/v/%032x__replica__1" % 0, b"", 1))
    for replica in range(1, 30):
        caller.do(exchange(JOIN, replica), exchange(ADD, replica, 1, ONE))
    assert len(stored(caller)) == 1 + 1 + 6
    caller.tree.begin_batch(8 * 86_400_000, 2)
    caller.do(exchange(JOIN, 99))
    caller.do(exchange(ADD, 29, 1, ONE), exchange(ADD, 0, 1, ONE))
    assert (len(stored(caller)), stored(caller)[b'sum ["n"]']) == (3, b"30")


@pytest.mark.parametrize("level", [3, 4])
def test_a_replica_can_leave_a_sealed_value_from_level_4(caller, level):
    """No delta and no other replica gets in, and earlier logs replay as they did."""
    caller.tree.begin_batch(0, level)
    caller.do(exchange(SEAL, 0, CHECKS_LOSSES), exchange(ADD, 0, 1, ONE), exchange(JOIN, 1))
    caller.do(exchange(LEAVE, 0), exchange(JOIN, int(rows.LOST_ID, 16)))
    replica = rows.LOST if level == 4 else rows.REPLICA + b"0" * 16
    assert list(stored(caller)) == [
        *[rows.CHECKED] * (level == 4),
        rows.CLOSING,
        rows.SEALED,
        replica,
    ]


@catches("seals-for-a-client-that-misses-losses")
def test_a_client_that_looks_for_no_losses_gets_no_incomplete_seal():
    """A client of 0.3.0 is put off once, in case the replica is about to leave."""
    caller = Caller(Tree())
    caller.tree.begin_batch(0, 4)
    caller.do(wire.create(b"/v", b""), exchange(JOIN, 0))
    assert caller.send(exchange(SEAL, 0)).body == b"\0"
    assert caller.send(exchange(SEAL, 0)).error == ErrorCode.BAD_ARGUMENTS
    assert caller.send(exchange(SEAL, 0, CHECKS_LOSSES)).body == b"\1"
    caller.do(exchange(LEAVE, 0))
    assert caller.send(exchange(SEAL, 0)).body == b"\1"


def replica_data_of(caller):
    data = ReplicaData(State(make_dataclass("One", [("n", Count)]), "/v"))
    data.rename(b"%016x" % 0)
    data.learn(changes(caller))
    return data


@pytest.mark.parametrize("lost", [0, 1, 5, 9])
@pytest.mark.parametrize("replica", [0, 1], ids=["own", "relayed"])
def test_a_later_delta_hides_no_restore(caller, replica, lost):
    """The stored count may have grown beyond the last one seen, and still lack what was shown."""
    caller.do(exchange(JOIN, 1), exchange(ADD, 0, 1, ONE))
    backup, five = changes(caller).lines, b'sum ["n"]\t5\n'
    for number in range(lost):
        caller.do(exchange(ADD, 1, 1 + number, ONE))
    data = replica_data_of(caller)
    if replica:
        data.learn(changes(caller)._replace(deltas=[Delta(b"%016x" % 1, 1, 20, 1, five)]))
    else:
        data.number = 19
        data.state.value.n.add(5)
        data.collect()
    assert data.state.value.n.so_far() == 6 + lost
    caller.do(wire.set_data(b"/v", backup), exchange(ADD, replica, 20, five))
    assert data.learn(changes(caller)) == bool(lost)
    assert data.state.value.n.so_far() == 6


def test_a_forgotten_replica_shows_no_delta_twice(caller):
    """Its delta was applied, and its row has gone before it could learn that."""
    data = replica_data_of(caller)
    data.state.value.n.add()
    data.collect()
    data.pending[0].is_sent = True
    caller.do(exchange(ADD, 0, 1, ONE))
    caller.tree.begin_batch(8 * 86_400_000, 2)
    caller.do(exchange(JOIN, 1))
    data.learn(changes(caller))
    assert (data.state.value.n.so_far(), data.is_in_doubt) == (1, True)


def test_siblings_count_towards_the_cap_on_data(caller):
    """A concurrent write replaces nothing."""
    lines = [b'versions ["v"]\t%016x:1:"%b"\n' % (writer, b"x" * 1_000) for writer in (0, 1)]
    caller.do(exchange(ADD, 0, 1, lines[0]))
    assert (
        exchanges.growth_bytes(caller.tree.state, Reader(exchange(ADD, 1, 1, lines[1]).body))
        > 1_000
    )


def test_an_exchange_needs_the_feature_level(caller):
    """As in a release without it."""
    caller.tree.begin_batch(0, 1)
    assert caller.send(exchange(ADD, 0, 1, ONE)).error == ErrorCode.UNIMPLEMENTED


def relayed(caller, node, *deltas):
    body = PATH + LONG.pack(0) + encode_deltas(list(deltas)) + encode_deltas([])
    session, frame = caller.tree.sessions[caller.id], wire.Part(OpCode.RELAY, body).frame(1)
    return parse_answer(node.answer(caller.tree.state, session, frame), 0).deltas


def test_a_relay_checks_the_acl_and_bounds_its_memory(caller, monkeypatch):
    """Giving needs WRITE, and asking READ."""
    monkeypatch.setattr(relay, "BYTES_MAX", 2_000)
    node, deltas = relay.Relay(), [Delta(b"a", 1, number, 1, ONE) for number in range(9)]
    assert relayed(caller, node, *deltas) == deltas[:3]
    for lacking, given in ((Permission.WRITE, deltas), (Permission.READ, [])):
        acl = wire.encode_acl((Permission.ALL & ~lacking, "world", "anyone"))
        caller.do(wire.set_acl(b"/v", acl))
        with pytest.raises(Refused):
            relayed(caller, node, *given)


@pytest.mark.parametrize("seed", range(10))
def test_damaged_requests_and_data_stop_nothing(caller, seed):
    """Each gets a reply, and a refused one changes nothing."""
    rng, codes = Random(seed), set()
    lines = ONE + b'max ["m"]\t[1.5,"a"]\nversions ["v"]\t0000000000000000:1:"a"\n'
    caller.do(exchange(ADD, 0, 1, lines))
    good = changes(caller).lines

    def damaged(data):
        head, *rest, end = data.split(b"\n") if data is good else (data, b"")
        if rest and rng.random() < 0.3:
            data = b"\n".join([head, *rng.sample(rest * 2, len(rest) + 2), end])
        data = bytearray(data)
        for _ in range(rng.randrange(3)):
            data[rng.randrange(len(data))] = rng.choice(b'\t\n :"[\\-e019a\0\xff')
        return bytes(data)

    for _ in range(300):
        caller.do(wire.set_data(b"/v", damaged(good)))
        step = rng.choice((ADD, ADD, JOIN, 3, 4))
        body = damaged(exchange(step, step == JOIN, 2, lines * (step == ADD)).body)
        with suppress(RemoteProtocolError):
            exchanges.growth_bytes(caller.tree.state, Reader(body))
        digest, code = caller.tree.digest(), caller.send(wire.Part(OpCode.EXCHANGE, body)).error
        assert not code or caller.tree.digest() == digest
        codes.add(code)
    assert {0, ErrorCode.NOT_MERGING} <= codes
