"""The clients of a group: parked writes, waiting reads, the layout, and the supervisors' secret."""

import random
import tracemalloc
from collections import deque

import pytest

from quorate.machines.records import LIVE, TOP
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.directory import from_settings
from quorate.protocol.extensions import (
    OWN_CLIENT,
    OWN_SUPERVISOR,
    encode_negotiate,
    is_own_session,
    parse_granted,
)
from quorate.protocol.groups import TransactionId, encode_id, encode_longs
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.protocol.shards import LAYOUT_EVENT, read_layout
from quorate.protocol.zookeeper import ErrorCode, EventType, OpCode
from quorate.service.batch import Found
from quorate.service.groups.client import GroupClient, LockWaits
from quorate.service.groups.member import GroupMember
from quorate.service.monitoring.audit_trail import take_records
from quorate.service.sessions.handshake import SUPERVISOR_SESSIONS
from quorate.tree import parking
from quorate.tree.state import check_state
from support import group_trees
from support.mutants import catches

from .conftest import Cluster, Frames

SECRET = b"what the supervisors know"
SERVERS = ("a:1", "b:1")
PING = Frames().ping()
EXCLUSIVE = zk.set_data(b"/a", b"committed")
SHARED = zk.check(b"/a", -1)


def get(path):
    return zk.get(OpCode.GET_DATA, path)


def run_of(*parts, first=1):
    return b"".join(part.frame(xid) for xid, part in enumerate(parts, first))


def txn(number):
    return encode_id(TransactionId(2, 7, number))


def prepare(number, *parts):
    return zk.Part(OpCode.PREPARE, txn(number) + zk.multi(parts).body)


def finish(number, commit=True):
    return zk.Part(OpCode.FINISH, txn(number) + bytes([commit]))


def decide(client, *parts):
    head = encode_id(TransactionId(1, client.session_id, 1)) + encode_buffer(b"\2")
    return zk.Part(OpCode.DECIDE, head + encode_longs([]) + zk.multi(parts).body)


def error_of(client, part):
    (reply,) = client.ask(part.frame(1))
    return reply.error


class Group(Cluster):
    """Group 1 of 2, with /a, /b and a commit session on node 1."""

    def __init__(self, **settings):
        super().__init__(2, group=1, group_servers=SERVERS, groups_secret=SECRET, **settings)
        self.service().submissions.add_run(Found(1, 2, b"ours"))
        self.run()
        self.committer = self.connected(password=OWN_CLIENT, timeout_ms=60_000)
        self.committer.ask(zk.auth("supervisor", SECRET).frame(-4))
        self.do(zk.create(b"/a", b"old"), zk.create(b"/b", b"old"))

    def do(self, *parts):
        assert [reply.error for reply in self.committer.ask(run_of(*parts))] == [0] * len(parts)

    def data(self, path):
        return self.service().tree.znodes[path].data

    @property
    def parking(self):
        return self.service().tree.state.group.parking

    def reload(self, node):
        """The node loads a snapshot of the other."""
        self.service(node).state_machine.restore(
            list(self.service(3 - node).state_machine.snapshot())
        )

    def check(self):
        assert self.service(1).tree.digest() == self.service(2).tree.digest()
        check_state(self.service().tree.state)


@pytest.fixture
def group():
    group = Group()
    yield group
    group.check()


# ---- rules that no seed reaches ------------------------------------------------------------------


def forgets_earlier_locks(patches):
    patches.put(parking.Parking, "keep_waits", lambda *_: None)


def revives_an_ending_session(patches):
    patches.put(parking.Parking, "is_ending", lambda *_: False)


def write_passes_a_waiting_read(patches):
    patches.put(GroupClient, "has_read_that_may_wait", lambda _: False)


def waits_for_every_lock(patches):
    patches.put(LockWaits, "keeps_waiting", LockWaits.meets_lock)


def tells_no_layout(patches):
    patches.put(GroupMember, "tell_layout", lambda *_: None)


# ---- parked writes -------------------------------------------------------------------------------


@pytest.mark.parametrize("audit", ["", "data"])
@catches("parked-write-overtaken")
def test_a_write_waits_with_all_that_follows_it(audit):
    """The run's beginning is answered, pings overtake, and each read sees the writes before it."""
    group = Group(audit=audit)
    client = group.connected(2)
    group.do(prepare(1, EXCLUSIVE))
    writes = [zk.set_data(b"/b", b"1"), zk.set_data(b"/a", b"2"), zk.set_data(b"/b", b"3")]
    rest = [get(b"/b"), zk.set_data(b"/b", b"5"), get(b"/b"), get(b"/a")]
    assert [reply.xid for reply in client.ask(run_of(*writes, *rest) + PING)] == [1]
    group.pass_ms(100)
    assert [reply.xid for reply in client.replies()] == [-2]
    assert group.data(b"/b") == b"1"
    assert group.service(2).submissions.in_log_bytes == 0
    group.do(finish(1))
    replies = client.replies()
    assert [(reply.xid, reply.error) for reply in replies] == [(xid, 0) for xid in range(2, 8)]
    assert [replies[at].data for at in (2, 4, 5)] == [b"3", b"5", b"2"]
    assert not group.parking.sessions
    group.check()


def test_an_auth_does_not_overtake_a_parked_write(group):
    """The write is refused for want of the identity that the client proved after it."""
    client = group.connected(2)
    group.do(prepare(1, SHARED))
    mine = zk.set_acl(b"/a", zk.encode_acl((31, "auth", "")))
    assert client.ask(mine.frame(1) + zk.auth("digest", b"bob:pw").frame(-4) + mine.frame(2)) == []
    group.do(finish(1))
    answers = [(reply.xid, reply.error) for reply in client.replies()]
    assert answers == [(1, ErrorCode.INVALID_ACL), (-4, 0), (2, 0)]


def test_an_attachment_drops_parked_writes(group):
    """So a write that is sent again is applied once, and one that is not is never applied."""
    client = group.connected(2)
    group.do(prepare(1, SHARED))
    write = zk.once(zk.set_data(b"/a", b"new"), 1, 1)
    client.ask(run_of(write, zk.set_data(b"/b", b"lost")))
    again = group.connected(session_id=client.session_id, password=client.password)
    assert again.ask(run_of(write, write)) == []
    group.do(finish(1))
    assert [reply.error for reply in again.replies()] == [0, 0]
    assert group.service().tree.znodes[b"/a"].version == 1
    assert group.data(b"/b") == b"old"


def test_a_snapshot_has_the_parked_writes(group):
    """They are part of the digest, and run in the order of parking."""
    clients = [group.connected(2) for _ in range(3)]
    group.do(prepare(1, SHARED))
    digests = set()
    for client in (clients[1], clients[2], clients[0], clients[0]):
        client.ask(zk.set_data(b"/a", b"%d" % client.number).frame(1))
        digests.add(group.service().tree.digest())
    assert len(digests) == 4
    group.reload(2)
    group.check()
    group.do(finish(1))
    assert group.service(2).tree.znodes[b"/a"].data == b"%d" % clients[0].number


@catches(forgets_earlier_locks)
def test_transactions_cannot_starve_a_parked_write():
    """Neither shared locks that overlap, nor locks of its two paths in turn."""
    group = Group()
    client = group.connected(2)
    group.do(prepare(1, SHARED))
    client.ask(zk.multi([zk.set_data(b"/a", b"new"), zk.set_data(b"/b", b"new")]).frame(1))
    assert error_of(group.committer, prepare(2, SHARED)) == ErrorCode.CONFLICT
    group.do(prepare(3, zk.check(b"/b", -1)), finish(1))
    assert error_of(group.committer, prepare(4, SHARED)) == ErrorCode.CONFLICT
    group.do(finish(3))
    assert [reply.error for reply in client.replies()] == [0]
    group.do(prepare(5, SHARED))


def test_parked_bytes_are_bounded(group, monkeypatch):
    """The session that passes the bound loses its connection and these writes, and no order."""
    monkeypatch.setattr(parking, "PARKED_BYTES_MAX", 1_000)
    modest, greedy = group.connected(), group.connected(2)
    group.do(prepare(1, SHARED))
    modest.ask(zk.set_data(b"/a", b"modest").frame(1))
    for path, size in ((b"/a", 500), (b"/a", 500), (b"/b", 1)):
        greedy.send(zk.set_data(path, bytes(size)).frame(1))
    group.run()
    assert greedy.closed
    assert group.parking.size_bytes < 100
    group.reload(2)
    group.do(finish(1))
    assert (group.data(b"/a"), group.data(b"/b"), greedy.replies()) == (b"modest", b"old", [])
    again = group.connected(session_id=greedy.session_id, password=greedy.password)
    assert error_of(again, zk.set_data(b"/b", b"new")) == 0


def test_a_finish_passes_parked_writes_that_fill_the_node():
    """Their clients are paused until they are applied; the commit session is not."""
    group = Group(outstanding_bytes_max=64 << 10, overload_bytes=4 << 10)
    clients = [group.connected() for _ in range(4)]
    group.do(prepare(1, SHARED))
    for client in clients:
        client.ask(zk.set_data(b"/a", bytes(40 << 10)).frame(1))
    assert [client.paused for client in (*clients, group.committer)] == [True] * 4 + [False]
    group.do(finish(1))
    group.pass_ms(500)
    assert [(len(client.replies()), client.paused) for client in clients] == [(1, False)] * 4


@pytest.mark.parametrize("limit", ["data", "outstanding"])
@pytest.mark.parametrize(
    "write",
    [
        zk.set_data(b"/a", bytes(10_000)),
        zk.once(zk.multi([zk.check(b"/b", -1), zk.set_data(b"/a", bytes(10_000))]), 1, 1),
        zk.create(b"/a/n", bytes(10_000), flags=2),
    ],
    ids=["set", "numbered-multi", "create"],
)
def test_writes_wait_on_their_nodes_when_a_share_is_parked(limit, write):
    """They are only delayed; pings, free paths and the steps of commits go on meanwhile."""
    is_capped = limit == "data"
    group = Group() if is_capped else Group(outstanding_bytes_max=400_000)
    for service in group.services.values() if is_capped else ():
        service.data_cap.bytes_max = 400_000
    group.do(zk.set_data(b"/a", bytes(10_000)), prepare(1, SHARED))
    clients = [group.connected(1 + number % 2) for number in range(20)]
    for client in clients:
        assert client.ask(write.frame(1) + PING) == []
    clients[0].send(zk.set_data(b"/b", b"behind a parked one").frame(2))
    parked_bytes, free = group.parking.size_bytes, group.connected(2)
    for _ in range(4):
        group.pass_ms(100)
        assert error_of(free, zk.create(b"/b/n", flags=2)) == 0
    assert 100_000 < parked_bytes == group.parking.size_bytes < 111_000
    assert [[reply.xid for reply in client.replies()] for client in clients] == [[-2]] * 20
    assert error_of(group.committer, prepare(2, EXCLUSIVE)) == ErrorCode.CONFLICT
    assert error_of(group.committer, decide(group.committer, EXCLUSIVE)) == ErrorCode.CONFLICT
    group.do(OUTCOME, zk.once(finish(1), 1, 1))
    group.pass_ms(100)
    assert [reply.error for client in clients for reply in client.replies()] == [0] * 21
    assert not any(service.data_cap.checks_all for service in group.services.values())
    group.check()


@pytest.mark.parametrize("is_reloaded", [False, True])
def test_parked_writes_count_against_the_cap_on_every_node(group, is_reloaded):
    """Writes that they keep out wait, a prepare is refused, and the finish passes."""
    cap_bytes = group.service().tree.state.size_bytes + 100_000
    for service in group.services.values():
        service.data_cap.bytes_max = cap_bytes
    group.do(prepare(1, SHARED))
    first = group.connected(1)
    first.ask(run_of(*[zk.create(b"/a/n", flags=2)] * 145))
    assert group.parking.size_bytes < 10_000
    if is_reloaded:
        group.reload(2)
    clients = [group.connected(2) for _ in range(20)]
    for client in clients:
        client.ask(zk.create(b"/b/n", bytes(500), flags=2).frame(1))
        group.pass_ms(100)
    large = zk.create(b"/b/large", bytes(5_000))
    assert error_of(group.committer, prepare(2, large)) == ErrorCode.QUOTA_EXCEEDED
    group.do(finish(1))
    group.pass_ms(300)
    assert [reply.error for reply in first.replies()] == [0] * 145
    assert cap_bytes - 1_500 < group.service().tree.state.size_bytes <= cap_bytes
    assert not group.service(2).data_cap.waiting
    group.do(*[zk.delete(path) for path in group.service().tree.state.children_of(b"/a")])
    group.do(large)


def test_writes_behind_a_waiting_read_do_not_pass_the_cap(group):
    """They are checked when the read is answered."""
    cap_bytes = group.service().data_cap.bytes_max = group.service().tree.state.size_bytes + 50_000
    group.do(prepare(1, EXCLUSIVE))
    clients = [group.connected() for _ in range(10)]
    for client in clients:
        client.ask(run_of(get(b"/a"), zk.create(b"/b/n", bytes(20_000), flags=2)))
        group.pass_ms(100)
    group.do(finish(1))
    group.pass_ms(300)
    errors = [client.replies()[1].error for client in clients]
    assert sorted(errors) == [ErrorCode.QUOTA_EXCEEDED] * 8 + [0] * 2
    assert group.service().tree.state.size_bytes <= cap_bytes


def test_a_snapshot_makes_no_copy_of_what_is_parked_or_prepared(group):
    """Nor does the digest; and the snapshot is of its start, whatever is parked later."""
    large = zk.set_data(b"/a", bytes(900_000))
    group.do(prepare(1, large))
    client = group.connected()
    client.ask(run_of(large, large))
    tracemalloc.start()
    try:
        digest = group.service().tree.digest()
        assert sum(map(len, group.service().state_machine.snapshot())) > 2_700_000
        assert tracemalloc.get_traced_memory()[1] < 600_000
    finally:
        tracemalloc.stop()
    snapshot = group.service().state_machine.snapshot()
    client.ask(large.frame(3))
    group.service(2).state_machine.restore(snapshot)
    assert group.service(2).tree.digest() == digest
    group.reload(2)


def test_supervisors_have_a_reserve_of_sessions():
    """It is bounded, and not used up by handshakes that passed the limit together."""
    group, reserve = Group(sessions_max=2), SUPERVISOR_SESSIONS * len(SERVERS)
    for _ in range(2 * reserve):
        group.client().send(Frames().connect())
    group.run()
    clients = [group.client(2) for _ in range(reserve + 2)]
    for client, password in zip(
        clients, [OWN_CLIENT] + [OWN_SUPERVISOR] * (reserve + 1), strict=True
    ):
        client.connect(password=password, timeout_ms=3_000)
    assert [client.timeout_ms for client in clients] == [0] + [3_000] * reserve + [0]
    assert is_own_session(clients[1].password)
    assert error_of(clients[1], OUTCOME) == ErrorCode.NO_AUTH


def test_machines_leave_the_reserve_of_sessions_to_the_supervisors():
    """Each registered machine keeps a session, and adds one to the reserve."""
    group, reserve = Group(sessions_max=1), SUPERVISOR_SESSIONS * len(SERVERS)
    group.do(zk.create(TOP.encode(), b""), zk.create(LIVE.encode(), b""))
    group.do(*(zk.create(f"{LIVE}/{number}".encode(), b"") for number in range(20)))
    clients = [group.client(2) for _ in range(20 + reserve + 1)]
    for client in clients:
        client.connect(password=OWN_SUPERVISOR, timeout_ms=3_000)
    assert [client.timeout_ms for client in clients] == [3_000] * (20 + reserve) + [0]


# ---- the end of a session ------------------------------------------------------------------------


@pytest.mark.parametrize("is_closed", [False, True])
@catches("expiry-ignores-locks", revives_an_ending_session)
def test_the_end_of_a_session_waits_but_is_final(is_closed):
    """Its ephemerals stay until the finish; it cannot come back, and the log is quiet."""
    group = Group()
    group.service().set_leading(True, group.now_ms)
    client = group.connected(2, timeout_ms=4_000)
    client.ask(run_of(zk.create(b"/a/held", flags=1), zk.create(b"/b/held", flags=1)))
    group.do(prepare(1, zk.check(b"/a/held", -1), SHARED))
    if is_closed:
        assert client.ask(zk.CLOSE_SESSION.frame(3)) == []
    else:
        client.ask(zk.set_data(b"/a", b"too late").frame(3))
        group.pass_ms(5_000)
        index = group.index
        group.pass_ms(10_000)
        assert (group.index, client.closed) == (index, True)
        group.reload(2)
    again = group.client(2)
    again.connect(session_id=client.session_id, password=client.password)
    assert (again.session_id, again.closed) == (0, True)
    assert b"/b/held" in group.service().tree.znodes
    group.do(finish(1))
    assert list(group.service().tree.sessions) == [group.committer.session_id]
    assert b"/b/held" not in group.service().tree.znodes
    assert group.data(b"/a") == b"old"
    assert [(reply.xid, reply.error) for reply in client.replies()] == [(3, 0)] * is_closed
    group.check()


# ---- waiting reads -------------------------------------------------------------------------------


@pytest.mark.parametrize("fresh_reads", [False, True])
@pytest.mark.parametrize(
    "read", [get(b"/a"), zk.multi([get(b"/b"), get(b"/a")], OpCode.MULTI_READ)]
)
@catches("read-ignores-locks", write_passes_a_waiting_read)
def test_a_read_waits_and_holds_back_later_writes(read, fresh_reads):
    """Only an exclusive lock delays it, and pings overtake."""
    group = Group(fresh_reads=fresh_reads)
    client = group.connected(2)
    group.do(prepare(1, SHARED))
    assert error_of(client, read) == 0
    group.do(finish(1), prepare(2, EXCLUSIVE))
    client.ask(run_of(read, zk.set_data(b"/b", b"new")) + PING)
    group.pass_ms(100)
    assert ([reply.xid for reply in client.replies()], group.data(b"/b")) == ([-2], b"old")
    group.do(finish(2))
    first, second = client.replies()
    assert (b"committed" in first.body, b"new" in first.body, second.error) == (True, False, 0)


@pytest.mark.parametrize("fresh_reads", [False, True])
@catches(write_passes_a_waiting_read)
def test_a_read_after_a_barrier_meets_the_locks_before_it(fresh_reads):
    """Also if its node had not applied the prepare when it arrived, with writes around it."""
    group = Group(fresh_reads=fresh_reads)
    client = group.connected(2)
    group.committer.send(prepare(1, EXCLUSIVE).frame(1))
    group.gather()
    barrier = [] if fresh_reads else [zk.Part(OpCode.SYNC, encode_buffer(b"/"))]
    write = zk.set_data(b"/b", b"new")
    client.send(run_of(write, *barrier, get(b"/a"), write))
    group.gather()
    group.commit(1)
    group.release()
    group.run()
    group.committer.replies()
    group.do(finish(1))
    assert [reply.data for reply in client.replies()[-2:-1]] == [b"committed"]


@catches(waits_for_every_lock)
def test_transactions_cannot_starve_a_read():
    """It is ordered before those that were prepared while it waited; the next read is not."""
    group = Group()
    client = group.connected(2)
    group.do(prepare(1, EXCLUSIVE))
    client.ask(run_of(get(b"/a"), get(b"/a")))
    group.do(finish(1), prepare(2, zk.set_data(b"/a", b"later")))
    assert [reply.data for reply in client.replies()] == [b"committed"]
    group.do(finish(2))
    assert [reply.data for reply in client.replies()] == [b"later"]


def test_a_read_only_session_does_not_wait():
    """No finish can arrive without a leader, and the client has accepted stale data."""
    group = Group(read_only=True)
    group.do(prepare(1, EXCLUSIVE))
    for is_serving in (True, False):
        group.service(2).availability.set_serving(is_serving, group.now_ms, may_read=True)
    group.pass_ms(5_000)
    client = group.client(2)
    client.ask(Frames().connect()[:-1] + b"\1")
    assert client.ask(get(b"/a").frame(1))[0].data == b"old"


# ---- founding and the layout ---------------------------------------------------------------------


def test_a_node_without_the_settings_loses_its_clients_but_applies_alike():
    """It parks and resumes as the others do."""
    cluster = Cluster(2, group=1, group_servers=SERVERS, groups_secret=SECRET)
    cluster.services[2] = Cluster(2).service(2)
    client = cluster.connected(2)
    cluster.service().submissions.add_run(Found(1, 2, b"ours"))
    cluster.run()
    assert client.closed
    assert cluster.client(2).connect() == b""
    assert cluster.service(2).group.why_not_serving().endswith("but the settings name no group")
    committer, writer = cluster.connected(), cluster.connected()
    committer.ask(prepare(1, zk.create(b"/a")).frame(1))
    writer.ask(zk.set_data(b"/a", b"new").frame(1))
    committer.ask(finish(1).frame(2))
    assert cluster.service(2).tree.znodes[b"/a"].data == b"new"


def test_a_cluster_with_data_can_only_become_the_root_group():
    """Its leader proposes nothing else, and says why."""
    cluster, old = Cluster(group=2, group_servers=SERVERS, groups_secret=SECRET), Cluster()
    old.connected().ask(zk.create(b"/a").frame(1))
    cluster.service().state_machine.restore(list(old.service().state_machine.snapshot()))
    assert cluster.service().group.founding(0) is None
    assert "has data" in cluster.service().group.why_not_serving()


def hand_over(group, path):
    """Seal a znode for group 2, and return the ``finish`` that gives it away."""
    state = group.service().tree.state
    group.do(group_trees.reshard(path, 2), zk.Part(OpCode.BEGIN_MOVE, encode_buffer(path)))
    move, version = state.group.moves.outgoing.move, state.group.shards.version
    group.do(prepare(99, group_trees.hand_over(move, version)))
    return finish(99)


@catches(tells_no_layout)
def test_a_new_map_comes_before_the_replies_that_depend_on_it():
    """To the sender and to others who have negotiated; a ZooKeeper client never sees one."""
    group = Group()
    routing, plain = group.connected(2, password=OWN_CLIENT), group.connected(2)
    negotiate = zk.Part(OpCode.NEGOTIATE, encode_negotiate(0, ("", 0), ("", 0)))
    for client in (routing, group.committer):
        layout = parse_granted(client.ask(negotiate.frame(1))[0].body).layout
        assert (layout[:3], layout.shards.version) == ((1, b"ours", from_settings(SERVERS)), 0)
    group.committer.send(run_of(hand_over(group, b"/a")))
    for client in (routing, plain):
        client.send(zk.set_data(b"/a", b"new").frame(1))
    group.run()
    for client, error in ((group.committer, 0), (routing, ErrorCode.MOVED)):
        event, *replies = client.replies()
        assert [reply.error for reply in replies] == [error]
        assert event.event[0] == LAYOUT_EVENT
        assert read_layout(Reader(event.event[1])).shards.placed == {b"/a": 2}
    assert [reply.error for reply in plain.replies()] == [ErrorCode.NO_AUTH]


def test_a_client_of_quorate_that_cannot_route_is_cut_off(group):
    """It would take MOVED for an unknown outcome, and miss the events of other groups."""
    older = group.connected(2, password=OWN_CLIENT)
    negotiate = zk.Part(OpCode.NEGOTIATE, encode_negotiate(0, ("", 0), ("", 0), routes=False))
    older.send(negotiate.frame(1))
    group.run()
    assert older.closed


def test_a_ping_behind_a_held_write_waits_for_its_session():
    """A tick may come before the handshake is applied."""
    group = Group(outstanding_bytes_max=400_000)
    group.do(prepare(1, SHARED))
    for _ in range(12):
        group.connected().ask(zk.set_data(b"/a", bytes(10_000)).frame(1))
    client, service = group.client(1), group.service(1)
    client.send(Frames().connect() + zk.set_data(b"/a", b"x").frame(1) + PING)
    service.tick(service.now_ms + 60)
    assert client.replies() == []


def test_a_zookeeper_client_cannot_watch_what_it_would_never_hear_of(group):
    """A new persistent watch is refused and a restored one fires; a routing client may."""
    group.do(hand_over(group, b"/a"))
    plain = group.connected(2)
    add = zk.Part(OpCode.ADD_WATCH, encode_buffer(b"/a") + INT.pack(0))
    assert (error_of(plain, add), error_of(group.committer, add)) == (ErrorCode.NO_AUTH, 0)
    lists = [[], [], [], [b"/a", b"/b"], []]
    body = LONG.pack(0) + b"".join(map(encode_strings, lists))
    event, _reply = plain.ask(zk.Part(OpCode.SET_WATCHES2, body).frame(-8))
    assert event.event == (EventType.DATA_CHANGED, b"/a")


# ---- the secret, limits and the audit trail ------------------------------------------------------

OUTCOME = zk.Part(OpCode.OUTCOME, encode_id(TransactionId(1, 7, 1)))


@pytest.mark.parametrize("secret", [b"", SECRET[:-1], SECRET + b"\0"])
def test_only_the_secret_makes_a_supervisor(group, secret):
    """Not a user of that name, and nothing at all on a single cluster."""
    for client in (group.connected(), Cluster().connected()):
        client.ask(zk.auth("digest", b"supervisor:" + SECRET).frame(-4))
        assert error_of(client, OUTCOME) in (ErrorCode.NO_AUTH, ErrorCode.UNIMPLEMENTED)
        assert error_of(client, zk.auth("supervisor", secret)) == ErrorCode.AUTH_FAILED
        assert client.closed


def test_a_supervisor_is_admitted_but_has_no_rights():
    """It needs no other login, passes no ACL, and no ACL can name it."""
    group = Group(required_schemes=("sasl",))
    group.do(OUTCOME, zk.set_acl(b"/a", zk.encode_acl((31, "sasl", "supervisor"))))
    assert error_of(group.committer, get(b"/a")) == ErrorCode.NO_AUTH
    for scheme in ("auth", "supervisor"):
        named = zk.set_acl(b"/b", zk.encode_acl((31, scheme, "")))
        assert error_of(group.committer, named) == ErrorCode.INVALID_ACL


def test_limits_cover_prepare_and_decide_but_never_a_finish():
    """Too long a path and too much data are refused before the log."""
    group = Group(path_bytes_max=100)
    client, large = group.committer, zk.set_data(b"/b", bytes(5_000))
    group.do(prepare(1, zk.set_data(b"/a", bytes(5_000))))
    group.service().data_cap.bytes_max = group.service().tree.state.size_bytes + 1_000
    long = zk.create(b"/b/" + b"x" * 100)
    for part, error in ((long, ErrorCode.BAD_ARGUMENTS), (large, ErrorCode.QUOTA_EXCEEDED)):
        assert error_of(client, prepare(2, part)) == error_of(client, decide(client, part)) == error
    group.do(finish(1), OUTCOME)
    assert len(group.data(b"/a")) == 5_000


def test_the_audit_trail_has_what_decide_and_finish_apply():
    """For the session that prepared it, though that has ended; not trials or aborts."""
    group = Group(audit="data")
    client, writer, tree = group.connected(2), group.connected(), group.service().tree
    client.ask(zk.auth("digest", b"bob:pw").frame(-4))
    take_records(tree)
    numbered = zk.create(b"/a/n", flags=2)
    client.ask(run_of(prepare(1, numbered), prepare(2, zk.delete(b"/b")), zk.CLOSE_SESSION))
    writer.ask(zk.set_data(b"/a", b"parked").frame(1))
    assert take_records(tree) == []
    group.do(finish(2, commit=False), finish(1))
    group.do(hand_over(group, b"/b"))
    records = take_records(tree)
    assert [(each.operation, each.path, each.session_id) for each in records] == [
        ("create", b"/a/n0000000000", client.session_id),
        ("set_data", b"/a", writer.session_id),
        ("reshard", b"/b", group.committer.session_id),
        ("hand_over", b"/b", group.committer.session_id),
    ]
    assert records[0].identities[-1][1].startswith("bob:")


# ---- under random schedules ----------------------------------------------------------------------


class Pipeliner:
    """A ZooKeeper client that counts up in a znode of its own, and checks every reply."""

    def __init__(self, group, rng, path):
        self.group, self.rng, self.path = group, rng, path
        self.client = group.connected(rng.randint(1, 2))
        self.client.ask(zk.create(path, b"0").frame(1))
        self.xid = self.count = self.answered = 0
        self.expected = deque()  # xid, and the data that a read must see

    def send(self):
        frames = b""
        for _ in range(self.rng.randint(1, 5)):
            self.xid += 1
            kind, data = self.rng.choice("wwwrrcgsp"), None
            if kind == "p":
                frames += PING
                continue
            if kind == "w":
                part = zk.set_data(self.path, b"%d" % (self.count + 1), self.count)
                self.count += 1
            elif kind == "r":
                part, data = get(self.path), b"%d" % self.count
            else:
                sync = zk.Part(OpCode.SYNC, encode_buffer(b"/"))
                part = {"c": zk.set_data(b"/a", b""), "g": get(b"/b"), "s": sync}[kind]
            frames += part.frame(self.xid)
            self.expected.append((self.xid, data))
        self.client.send(frames)

    def receive(self):
        for reply in self.client.replies():
            if reply.xid != -2:
                xid, data = self.expected.popleft()
                assert (reply.xid, reply.error) == (xid, 0)
                assert data is None or reply.data == data
                self.answered += 1

    def move(self):
        """What was not answered is applied up to some point, in order, and never after this."""
        old = self.client
        self.receive()
        old.hang_up()
        node = self.rng.randint(1, 2)
        self.client = self.group.connected(node, session_id=old.session_id, password=old.password)
        self.expected.clear()
        znode = self.group.service().tree.znodes[self.path]
        self.count = int(znode.data)
        assert self.count == znode.version


@pytest.mark.parametrize("seed", range(40))
def test_pipelining_clients_see_only_delays(seed):
    """Their order holds while transactions lock their paths, across attachments and snapshots."""
    rng = random.Random(seed)
    group = Group(fresh_reads=seed % 3 == 0, audit="data" if seed % 4 == 0 else "")
    clients = [Pipeliner(group, rng, b"/own%d" % number) for number in range(3)]
    locks = [EXCLUSIVE, SHARED, zk.set_data(b"/b", b"")]
    locks += [zk.check(client.path, -1) for client in clients]
    prepared, parkings = [], 0
    for number in range(400):
        step = rng.randrange(100)
        if step < 20:
            rng.choice(clients).send()
        elif step < 32:
            group.committer.send(prepare(number, *rng.sample(locks, 2)).frame(1))
            prepared.append(number)
        elif step < 46 and prepared:
            done = prepared.pop(rng.randrange(len(prepared)))
            group.committer.send(finish(done, rng.random() < 0.7).frame(1))
        elif step < 65:
            group.gather()
        elif step < 85:
            group.commit(min(len(group.log), rng.randint(1, 2)))
        elif step < 92:
            group.commit()
            group.release()
        elif step < 97:
            group.pass_ms(10, step_ms=10)
        elif step < 99:
            rng.choice(clients).move()
        else:
            group.reload(2)
            group.flush()
            for client in [each for each in clients if each.client.closed]:
                client.move()
        group.flush()
        parkings += len(group.parking.sessions)
        for client in clients:
            client.receive()
    group.committer.send(run_of(*map(finish, prepared)))
    group.run(200)
    group.check()
    for client in clients:
        client.receive()
        assert not client.expected
        assert group.data(client.path) == b"%d" % client.count
    assert parkings > 0
    assert sum(client.answered for client in clients) > 0
    assert (group.parking.sessions, group.parking.waits, group.parking.size_bytes) == ({}, {}, 0)
