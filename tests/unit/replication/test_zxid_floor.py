"""The zxid floor: a restored cluster jumps once, on all nodes alike, and remembers the gap."""

import struct

import pytest

from quorate.consensus.engine import TransferLeadership
from quorate.consensus.entry import Entry, EntryKind
from quorate.replication.batch import decode_entry, encode_entry, note_in
from quorate.replication.incarnations import before_era_after
from quorate.replication.log_state import GAPS_MAX, LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.snapshots import encode_header, split_header
from quorate.replication.stored_incarnations import newest_in_log
from quorate.replication.zxid_floor import (
    BLIND_STEP,
    encode_floor,
    floor_in,
    raised,
)
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.tree.objects.znodes import SEED_SHIFT
from support.server_trio import WALL_MS, Trio

RESTORED = before_era_after(0) + 1
NO_CACHES = ServerSettings(copies_wait_ms=0)


def floor_of(wall_ms: int, date_ms: int) -> int | None:
    (batch,) = decode_entry(encode_entry(1, [encode_floor(wall_ms, date_ms, 0)]))[1]
    return (floor_in(batch.payload) or (None,))[0]


def connect(trio: Trio, clients: int) -> None:
    """Open sessions, and let all nodes apply that."""
    trio.connect(clients)
    trio.settle()


def resumes(trio: Trio, server: CoordinationServer, session_id: int, seen: int) -> bool:
    """Whether a client that has seen this zxid gets its session back; it must get an answer."""
    trio.connections += 1
    number, replies = trio.connections, []
    trio.watch = lambda turn: replies.extend(data for to, data in turn.writes if to == number)
    password = server.service.tree.sessions[session_id].password
    server.client_opened(number, "127.0.0.1")
    server.client_received(
        number, struct.pack(">iiqiqi", 44, 0, seen, 30_000, session_id, 16) + password, trio.now_ms
    )
    if server.service.connections.has_output:
        trio.watch(server.take())
    else:
        trio.settle()
    return struct.unpack_from(">iiiq", replies[0])[3] == session_id


def test_a_cluster_that_was_never_restored_counts_from_one() -> None:
    """No floor is logged in era 0."""
    trio = Trio()
    connect(trio, 1)
    assert [server.service.tree.zxid for server in trio.servers.values()] == [1, 1, 1]


@pytest.mark.parametrize("clients", [1, 3])
def test_the_first_write_of_an_era_is_above_the_clock_on_all_nodes(clients: int) -> None:
    """Nothing changes until a client comes, to whichever node. The next leader jumps no more."""
    trio = Trio(incarnation=RESTORED, settings=NO_CACHES)
    servers = trio.servers.values()
    assert {server.service.tree.zxid for server in servers} == {0}
    connect(trio, clients)
    first = trio.leader()
    floor = min(trio.servers[first].service.tree.sessions) - 1
    assert WALL_MS * 1000 <= floor < (WALL_MS + 10_000) * 1000
    trio.servers[first].control(TransferLeadership())
    trio.settle()
    assert trio.leader() not in (0, first)
    connect(trio, 1)
    assert {server.service.tree.zxid for server in servers} == {floor + clients + 1}
    assert [server.replica.log_state.gaps for server in servers] == [[(0, floor)]] * 3
    assert len({server.replica.digest() for server in servers}) == 1


def test_a_client_that_has_seen_a_skipped_zxid_loses_its_session() -> None:
    """The ends of the gap were seen in this history, so these clients keep theirs."""
    trio = Trio(incarnation=RESTORED, settings=NO_CACHES)
    ((server, _),) = trio.connect(1)
    (session_id,) = server.service.tree.sessions
    floor = session_id - 1
    kept = [resumes(trio, server, session_id, seen) for seen in (0, 1, floor - 1, floor, floor + 1)]
    assert kept == [True, False, False, True, True]


def test_a_wrong_clock_neither_lowers_the_zxid_nor_overflows_it() -> None:
    """The date stands in for a clock that is behind, and a fixed step for both."""
    assert floor_of(WALL_MS, WALL_MS - 5) == floor_of(0, WALL_MS) == WALL_MS * 1000
    assert raised(WALL_MS * 1000, 7) == WALL_MS * 1000 + BLIND_STEP
    highest = floor_of(1 << 50, 0)
    assert highest is not None
    assert highest + 100 * BLIND_STEP << SEED_SHIFT < 1 << 64


def test_a_floor_is_no_note_and_names_no_incarnation() -> None:
    """An earlier release checks all notes at start-up, also those that a snapshot covers."""
    payload = encode_entry(1, [encode_floor(WALL_MS, 0, 0)])
    assert note_in(payload) == b""
    assert newest_in_log([Entry(1, 1, EntryKind.BATCH, payload)]) == {}


@pytest.mark.parametrize("level", [0, 2])
def test_the_newest_gaps_travel_in_snapshots_but_not_in_the_digest(level: int) -> None:
    """A node of an earlier release, which drops them, still agrees with the others."""
    state = LogState(5)
    state.level = level
    plain = state.encode()
    for number in range(GAPS_MAX + 1):
        state.skip(10 * number, 10 * number + 5)
    loaded, _, rest = split_header([encode_header(state, AppliedBatches()), b"tree"])
    assert (loaded.gaps, loaded.encode(), list(rest)) == (state.gaps, plain, [b"tree"])
    assert [loaded.is_skipped(zxid) for zxid in (1, 11, 16)] == [False, True, False]


def test_two_restores_with_a_clock_before_the_backup_have_different_floors() -> None:
    """Both are above the backup's date, and the later one is higher."""
    first, second = (floor_of(wall_ms, WALL_MS) or 0 for wall_ms in (5_000, 65_000))
    assert WALL_MS * 1000 < first == second - 60_000_000


def test_a_floor_of_the_release_before_has_no_wait() -> None:
    """Stored logs have it, and must apply as they did."""
    assert floor_in(struct.pack(">BQ", 3, 77)) == (77, None)
