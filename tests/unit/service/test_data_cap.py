"""The cap on data, and the limits that members tell each other, on three whole servers."""

import random
import tracemalloc

import pytest

from quorate.client.core.recipes import calls
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import TransferLeadership
from quorate.node.checks.data_watch import DataWatch
from quorate.objects.classes import register
from quorate.objects.shipped import KeyValue, Queue
from quorate.objects.wire import WITHDRAW
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.access import Policy
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.replication.log_state import LEVEL_MAX
from quorate.replication.member_caps import MemberCaps
from quorate.service.controls import SetLimits
from quorate.service.limits.data_cap import DataCap
from quorate.service.limits.growth import growth_of
from quorate.service.service import ClientService
from quorate.tree.sessions.once import over_cap_form
from quorate.tree.state import check_state
from quorate.tree.tree import Tree
from support.capped_trio import CAP, FULL, Capped
from support.mutants import catches
from support.object_replicas import OWNER, Replicas
from support.server_trio import WALL_MS
from support.teams import grant

EPHEMERAL_SEQUENTIAL = 3


@pytest.mark.parametrize("is_one_chunk", [True, False])
def test_writes_on_their_way_count(is_one_chunk):
    """A pipeline of several times the cap fills it, and no more."""
    trio = Capped()
    creates = [wire.create(b"/%d" % n, bytes(1_000)) for n in range(2_000)]
    errors = trio.send(*creates, is_one_chunk=is_one_chunk)
    assert 0.99 * CAP < trio.size <= 1.03 * CAP
    assert trio.health("writes_over_data_max") == [0, errors.count(FULL), 0]


def _releases_unchecked(patches):
    patches.put(ClientService, "waits_for_cap", lambda *_: False)


@pytest.mark.parametrize("ahead", ["sync", "costly read"])
@catches(_releases_unchecked)
def test_held_writes_count(frames, ahead):
    """Each is too small to be checked on arrival; together they are more than the cap."""
    trio = Capped()
    clients = trio.connect(120)
    costly = frames.children(1, b"/" + b"x" * 2_500)
    for server, connection in trio.clients.values():
        server.client_received(connection, frames.get(1, b"/") * 5_000, 0)  # spends the turn
    for server, connection in clients:
        server.client_received(connection, frames.sync(1) if ahead == "sync" else costly, 0)
        for xid in range(2, 8):
            create = frames.create(xid, b"/%d-%d" % (connection, xid), bytes(1_400))
            server.client_received(connection, create, 0)
    trio.pass_ms(1_000)
    assert 0.98 * CAP < trio.size <= 1.03 * CAP


def _takes_all_free_room(patches):
    patches.put(DataCap, "is_over_share", lambda *_: False)


@pytest.mark.parametrize("size", [0, 10_000])
@catches(_takes_all_free_room)
def test_writes_on_their_way_from_all_nodes_count(size):
    """Each node is asked for more than the cap at the same moment; together they just fill it."""
    trio = Capped()
    for node, (server, connection) in trio.clients.items():
        for xid in range(1, 2 + CAP // (size + 600)):
            create = wire.create(b"/%d-%d" % (node, xid), bytes(size))
            server.client_received(connection, create.frame(xid), 0)
    trio.pass_ms(1_000)
    assert 0.98 * CAP < trio.size <= CAP + 2 * (size + 700)
    assert all(trio.health("writes_over_data_max"))


def test_a_single_write_may_take_more_than_its_nodes_share():
    """It fits, so it neither waits nor is refused."""
    trio = Capped()
    server, connection = trio.clients[2]
    server.client_received(connection, wire.create(b"/a", bytes(CAP * 9 // 10)).frame(1), 0)
    assert not server.service.data_cap.waiting
    trio.pass_ms(40)
    assert trio.size > CAP * 9 // 10


def test_at_the_cap_only_growth_is_refused():
    """In one pipeline, each request gets its own answer in its place."""
    trio = Capped().fill()
    expected = [
        (wire.create(b"/new"), FULL),
        (wire.set_data(b"/big", b"x" * (CAP // 2)), 0),
        (wire.set_data(b"/big", bytes(CAP // 2 + 1_000)), FULL),
        (wire.get(OpCode.GET_DATA, b"/1"), 0),
        (wire.create(b"/1"), ErrorCode.NODE_EXISTS),
        (wire.multi([wire.check(b"/1", 0), wire.create(b"/new")]), FULL),
        (wire.multi([wire.delete(b"/1"), wire.create(b"/a")]), 0),
        (wire.once(wire.create(b"/new"), 1, 1), FULL),
        (wire.set_acl(b"/2", wire.encode_acl((1, "world", "anyone"))), 0),
        (wire.Part(OpCode.CREATE, b"\0"), ErrorCode.MARSHALLING_ERROR),
        (wire.set_data(b"/big", b""), 0),
        (wire.delete(b"/3"), 0),
    ]
    assert trio.send(*[part for part, _ in expected]) == [error for _, error in expected]
    assert trio.send(wire.create(b"/new", bytes(CAP // 3))) == [0]
    assert trio.connect(1)[0][0].status()["sessions"] == 4


def test_locks_have_a_reserve():
    """Small ephemerals go on above the cap, up to a sixteenth of it; large ones do not."""
    trio = Capped().fill()
    assert trio.send(wire.create(b"/locks/", bytes(2_000), EPHEMERAL_SEQUENTIAL)) == [FULL]
    errors = trio.send(*[wire.create(b"/locks/", b"me", EPHEMERAL_SEQUENTIAL)] * 200)
    assert errors[:90] == [0] * 90
    assert errors[-1] == FULL
    assert trio.size <= CAP + CAP // 16


def test_what_a_multi_frees_is_not_spent_twice():
    """Many multis on their way that each shrink the same znode cannot each use its space."""
    trio = Capped().fill()
    shrink = wire.set_data(b"/big", b"")
    trio.send(*[wire.multi([shrink, wire.create(b"/n%d" % n, bytes(50_000))]) for n in range(50)])
    assert trio.size <= CAP


def test_a_retry_of_a_write_that_happened_is_not_refused():
    """A refusal means that nothing happened, so the stored reply must be given instead."""
    trio = Capped()
    write = wire.once(wire.create(b"/once-", bytes(1_000), 2), 1, 1)
    assert trio.send(write) == [0]
    assert trio.fill().send(write) == [0]


def test_the_smallest_cap_holds_for_all():
    """Also for a client of a node without a cap, across a change of leader, until it is raised."""
    trio = Capped(caps=(0, 0, CAP))
    assert trio.health("data_max_bytes") == [CAP] * 3
    assert trio.health("data_max_member") == [3] * 3
    trio.fill().servers[1].control(TransferLeadership(2))
    trio.pass_ms(100)
    assert trio.leader() == 2
    assert trio.send(wire.create(b"/new"), node=1) == [FULL]
    trio.servers[3].control(SetLimits(LEVEL_MAX, 2 * CAP))
    trio.pass_ms(2_200)
    assert trio.send(wire.create(b"/new"), node=1) == [0]


def test_a_cap_counts_while_its_member_holds_data():
    """That of a witness or of a removed node does not."""
    caps = MemberCaps(1)
    caps.own_bytes = 9
    caps.reported(3, 5)
    assert caps.smallest(Configuration.of((1, 2, 3))) == (5, 3)
    assert caps.smallest(Configuration.of((1, 2))) == (9, 1)
    assert caps.smallest(Configuration.of((1, 2, 3), witnesses=(3,))) == (9, 1)


def test_commands_of_objects_stop_by_the_size_of_their_arguments():
    """First long ones and new objects, then short ones, then those without; never a consumer's."""
    replicas = Replicas(Queue)
    empty_bytes = replicas.tree.state.size_bytes
    replicas.call("put", b"")
    replicas.call("put", bytes(30_000))
    replicas.mark()
    state, methods = replicas.tree.state, replicas.kind.interface.methods
    assert state.size_bytes > empty_bytes + 300_000
    asked = [
        (b"/o", methods["put"].encode([bytes(200)], {})),
        (b"/new", methods["put"].encode([b""], {})),
        (b"/o", methods["put"].encode([b""], {})),
        (b"/o", b"other \x80"),
        (b"/o", methods["ack"].encode([(1, 1)], {})),
        (b"/o", methods["take"].encode([], {})),
        (b"/o", WITHDRAW),
    ]
    requests = [calls.command(path, "", b"Queue", call, 1) for path, call in asked]
    run = b"".join(wire.Part(request.opcode, request.body).frame(1) for request in requests)
    refused = []
    for percent in (110, 100, 96, 90):
        cap = DataCap(state)
        cap.bytes_max = state.size_bytes * percent // 100
        cap.split(run, None)
        refused.append(cap.refused)
    assert refused == [0, 2, 3, 4]


def call(cls, path, name, *arguments):
    asked = register(cls).interface.methods[name].encode(arguments, {})
    request = calls.command(path, "", cls.__name__.encode(), asked, 1)
    return wire.Part(request.opcode, request.body)


def with_objects(cls):
    trio = Capped(classes=[cls])
    trio.pass_ms(2_400)
    return trio


def test_objects_count_between_audits_and_can_be_drained():
    """A producer stops at the cap; consumers go on even far above it."""
    trio, puts = with_objects(Queue), 0
    while trio.send(call(Queue, b"/q", "put", bytes(5_000))) == [0]:
        puts += 1
    assert 0.9 * CAP < 12 * 5_000 * puts <= CAP
    trio.servers[1].control(SetLimits(LEVEL_MAX, CAP // 100))
    trio.pass_ms(2_400)
    assert trio.send(call(Queue, b"/q", "put", b"")) == [FULL]
    state = trio.servers[2].service.tree.state
    for job in list(state.objects[b"/q"].instance.live_object().jobs):
        assert trio.send(call(Queue, b"/q", "take"), call(Queue, b"/q", "ack", (job, 1))) == [0, 0]
    assert not state.objects[b"/q"].instance.live_object().jobs
    assert trio.send(wire.delete(b"/q")) == [0]
    check_state(state)


def test_overwrites_are_not_refused():
    """Their bytes are many times the cap, one by one and in a pipeline, but they add nothing."""
    trio = with_objects(KeyValue)
    write = call(KeyValue, b"/kv", "set", "key", bytes(10_000))
    assert [trio.send(write) for _ in range(30)] == [[0]] * 30
    assert trio.send(*[write] * 50, is_one_chunk=False) == [0] * 50
    assert trio.send(wire.create(b"/a"), *[wire.set_data(b"/a", bytes(99_000))] * 30) == [0] * 31
    assert trio.size < CAP // 3


def test_a_job_has_a_reserve_beyond_that_of_locks():
    """Its record changes its length with every run. A pause fits too, but not a history."""
    trio = Capped()
    assert trio.send(wire.create(b"/job"), wire.create(b"/job/__job__", b"{}")) == [0, 0]
    locks = [wire.create(b"/locks/", b"me", EPHEMERAL_SEQUENTIAL)] * 200
    assert trio.fill().send(*locks)[-1] == FULL
    record = wire.multi([wire.check(b"/job", 0), wire.set_data(b"/job/__job__", bytes(2_000))])
    assert trio.send(record, wire.set_data(b"/job", bytes(2_000))) == [0, FULL]
    assert trio.send(wire.create(b"/job/__job__/paused")) == [0]
    assert trio.send(wire.set_data(b"/job/__job__", b'{"history": [' + bytes(2_000))) == [FULL]


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize("flags", [0, 1])
def test_the_count_covers_the_memory_that_znodes_take(flags):
    """Written znodes take less than they count, but more than half; a restore counts the same."""
    tree, draw = Tree(), random.Random(1)
    session = tree.open_session(bytes(16), 9_000, OWNER, ()).session_id
    paths = [b"/service-%d" % number for number in range(3_000)]
    frames = [wire.create(path, b"", flags).frame(1) for path in paths]
    frames += [wire.set_data(path, draw.randbytes(20)).frame(1) for path in paths]
    tracemalloc.start()
    for number, frame in enumerate(frames):
        tree.apply_frames(session, OWNER, frame, WALL_MS + number, None)
    tree.digest()
    taken_bytes = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert tree.state.size_bytes / 2 < taken_bytes < tree.state.size_bytes
    copy = Tree()
    copy.restore(tree.snapshot())
    check_state(copy.state)
    assert copy.state.size_bytes == tree.state.size_bytes


def test_the_events_alternate():
    """One when writes are refused, and one when a tenth of the cap is free again."""
    trio, watch = Capped(), DataWatch()

    def events():
        return [event.name for event, _ in watch.check(trio.servers[2].health())]

    assert events() == []
    trio.fill()
    assert (events(), events()) == (["data_full"], [])
    trio.send(wire.delete(b"/big"))
    assert (events(), events()) == (["data_has_space"], [])


def test_an_auth_entry_counts_with_the_identities_that_replace_it():
    """A request of a few bytes can store a large ACL."""
    tree = Tree()
    session = tree.open_session(bytes(16), 10_000, OWNER, (("digest", "x" * 1_000 + ":h"),))
    acl = wire.encode_acl((1, "auth", ""), (2, "auth", ""))
    for part in (wire.create(b"/a", acl=acl), wire.set_acl(b"/", acl)):
        before, added = tree.state.size_bytes, growth_of(tree.state, session, part.frame(1))
        tree.apply_frames(session.session_id, OWNER, part.frame(1), 0, None)
        assert 8_000 < tree.state.size_bytes - before <= added.added_bytes


def test_no_request_makes_the_estimate_raise():
    """It parses untrusted bytes in the node's loop, where an exception stops the node."""
    draw, cap = random.Random(2), DataCap(Tree().state)
    cap.bytes_max = 1
    acl = wire.encode_acl((1, "digest", "u:h"))
    call = calls.command(b"/o", "", b"Queue", b"take \x80", 1)
    parts = [wire.create(b"/a", b"x", 2, acl, ttl_ms=1), wire.set_data(b"/", None)]
    parts += [wire.multi(parts), wire.set_acl(b"/", acl), wire.Part(call.opcode, call.body)]
    for part in [*parts, *(wire.once(part, 1, 1) for part in parts)] * 300:
        body = bytearray(part.body)
        at = draw.randrange(len(body))
        body[at : at + 4] = draw.choice([b"\xff" * 4, bytes(4), draw.randbytes(4), b""])
        frame = wire.Part(part.opcode, bytes(body[: draw.randrange(2 * len(body))])).frame(1)
        assert [run for _, run in cap.split(frame, None)] in ([frame], [over_cap_form(frame)])


def test_writes_of_clients_that_hang_up_still_count():
    """They are on their way to the log all the same."""
    trio = Capped()
    clients = [each for each in trio.connect(12) if each[0] is trio.servers[2]]
    trio.pass_ms(100)
    for server, number in clients:
        server.client_received(
            number, wire.create(b"/%d" % number, bytes(CAP * 4 // 5)).frame(1), 0
        )
        server.client_closed(number)
    trio.pass_ms(200)
    assert CAP // 2 < trio.size <= CAP


def test_a_steady_writer_does_not_starve_a_write_that_waits():
    """The writer always has a write on its way, so the node must make a pause to know its size."""
    trio = Capped()
    (server, steady), other = trio.clients[2], trio.connect(2)[1][1]
    trio.pass_ms(100)
    assert trio.send(wire.create(b"/x", b"0"), wire.create(b"/a", bytes(CAP * 2 // 5))) == [0, 0]
    for tick in range(10):
        server.client_received(steady, wire.set_data(b"/x", b"1").frame(tick + 3), 0)
        if not tick:
            server.client_received(other, wire.create(b"/b", bytes(CAP * 2 // 5)).frame(1), 0)
        trio.pass_ms(20)
    znodes = server.service.tree.znodes
    assert b"/b" in znodes
    trio.pass_ms(100)
    assert znodes[b"/x"].version == 10


def _full_and_granted_to_a():
    trio = Capped().fill()
    for server in trio.servers.values():
        server.service.tree.state.set_policy(Policy(1, True, {}, [grant("/locks", "a")], {}))
    return trio


def test_a_stranger_gets_the_same_answer_whatever_exists():
    """And the cap expects no growth of its writes."""
    trio = _full_and_granted_to_a()
    paths, kinds = (b"/big", b"/absent"), (wire.create, wire.set_data)
    writes = [kind(path, bytes(5_000)) for path in paths for kind in kinds]
    assert trio.send(*writes) == [ErrorCode.NO_AUTH] * 4
    state = trio.servers[2].service.tree.state
    assert not any(growth_of(state, None, each.frame(1)).added_bytes for each in writes)


def _ignores_logins_on_their_way(patches):
    patches.put(DataCap, "_may_log_in", lambda *_: False)


@catches(_ignores_logins_on_their_way)
def test_a_write_right_behind_its_login_keeps_the_cap():
    """It has no grant yet when it arrives."""
    trio = _full_and_granted_to_a()
    server, connection = trio.clients[2]
    frames = wire.auth("digest", b"a:pw-a").frame(-4) + wire.create(b"/locks/x").frame(1)
    trio.output = b""
    server.client_received(connection, frames, 0)
    trio.pass_ms(600)
    assert wire.decode_reply(trio.output[20:]).error == FULL
