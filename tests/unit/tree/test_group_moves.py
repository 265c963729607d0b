"""Moves on bare trees, with the real mover: what is carried, hidden, refused and swept."""

from itertools import count

import pytest

from quorate.client.core.groups.mover import SLICE_BYTES
from quorate.client.core.recipes import calls
from quorate.objects.classes import register
from quorate.objects.wire import PARKED, RESULT
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import SPREAD, read_page
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import LAST_PIECE, WITHDRAWN, encode_move
from quorate.protocol.shards import range_of
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.tree.groups.hand_over import SEAL
from quorate.tree.groups.moves import IMPORT_IDLE_MS
from quorate.tree.objects import audits
from quorate.tree.objects.classes import switch_to
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import (
    OWNER,
    ROUTING,
    Caller,
    Namespace,
    Waits,
    finish,
    hand_over,
    page,
    prepare,
    records,
    reshard,
    routes,
)
from support.mutants import catches
from support.object_replicas import host_with, level_1_switch
from support.shop import Awkward
from support.tree_mover import TreeMover

ANN = ("digest", "ann:hash")
NAMES = [b"/p/%d" % (7 * number % 40) for number in range(40)]


def filled() -> Namespace:
    """The first of three groups has /p with 40 children, and has been asked nothing yet."""
    packing = Packing(8, 4, 4, 2)
    space = Namespace(*[Tree(packing=packing, host=host_with(Awkward)) for _ in range(3)])
    space.create(b"/p", *NAMES, data=b"old")
    return space


@pytest.fixture
def space() -> Namespace:
    return filled()


def within(tree: Tree, top: bytes = b"/p") -> dict[bytes, bytes]:
    return {path: record for path, record in records(tree).items() if path.startswith(top)}


def activate(tree: Tree) -> None:
    tree.switch(switch_to(tree.state, register(Awkward, is_checked=False), 1), 1, 0)


def call(path: bytes, name: str, *args: object) -> wire.Part:
    kind = register(Awkward, is_checked=False)
    method = kind.interface.methods[name].encode(args, {})
    request = calls.command(path, path.decode(), kind.name.encode(), method, 1, b"")
    return wire.Part(request.opcode, request.body)


def assert_restorable(space: Namespace) -> None:
    for tree in space.trees.values():
        copy = Tree(host=host_with(Awkward))
        copy.restore(list(tree.snapshot()))
        assert copy.digest() == tree.digest()


@catches("zxid-not-raised")
def test_everything_of_a_znode_is_carried() -> None:
    """Also the order of children, a value larger than a request, and what is left of a TTL."""
    space = filled()
    source, target = Caller(space.trees[1], ANN), space.clients[2]
    source.do(wire.create(b"/p/acl", None, acl=wire.encode_acl((31, *ANN))))
    source.do(wire.create(b"/p/box", flags=4), wire.create(b"/p/box/n", bytes(5_000), flags=2))
    source.do(wire.create(b"/p/ttl", flags=5, ttl_ms=500), reshard(b"/p", 2))
    before, names = within(source.tree), source.get(b"/p", OpCode.GET_CHILDREN).body
    source.tree.begin_batch(1_200, 2)
    target.tree.begin_batch(9_000, 2)
    mover, fence = space.mover(1), source.tree.zxid
    mover.request_bytes_max = 2_000
    assert mover.move(b"/p", lambda *_: assert_restorable(space)) == "placed with group 2"
    mover.sweep()
    assert {**within(target.tree), b"/p/ttl": b""} == {**before, b"/p/ttl": b""}
    assert target.get(b"/p", OpCode.GET_CHILDREN).body == names
    assert (target.tree.reapable(9_300), target.tree.reapable(9_301)) == ([], [b"/p/ttl"])
    assert target.tree.zxid > fence
    assert list(within(source.tree)) == [b"/p"]


@pytest.mark.long
@catches("no-tail")
def test_a_move_ends_although_writes_outrun_it() -> None:
    """Subtrees come and go between any two requests, and the target ends with the last state."""
    space = filled()
    source, numbers, last = space.clients[1], count(), {}

    def write(*_) -> None:
        if source.tree.state.group.moves.sealed is None and space.owner_of(b"/p") == 1:
            number = next(numbers)
            source.do(*[wire.set_data(path, b"%d" % number) for path in NAMES[:8]])
            folder = b"/p/new-%d" % (number // 2 % 3)
            steps = [wire.delete(folder + b"/c"), wire.delete(folder)]
            if folder not in source.tree.znodes:
                steps = [wire.create(folder), wire.create(folder + b"/c")]
            source.do(*steps)
            last.update(records=within(source.tree), names=source.get(b"/p", 8).body)

    source.do(reshard(b"/p", 2))
    assert space.mover(1).move(b"/p", write) == "placed with group 2"
    assert within(space.trees[2]) == last["records"]
    assert space.clients[2].get(b"/p", OpCode.GET_CHILDREN).body == last["names"]


def test_snapshot_files_that_run_through_a_move_stay_exact(space: Namespace) -> None:
    """In the source the parent becomes a stub with a later czxid; then the reverse."""
    for target in (2, 1):
        running = [(tree.digest(), tree.snapshot()) for tree in space.trees.values()]
        space.reshard(b"/p", target)
        for digest, chunks in running:
            copy = Tree()
            copy.restore(list(chunks))
            assert copy.digest() == digest


@pytest.mark.long
def test_strays_are_in_no_answer(space: Namespace) -> None:
    """At no step of spreading a full path: not in reads, listings, counts or its Stat."""
    space.clients[1].do(wire.create(b"/p/ttl", flags=5, ttl_ms=1), reshard(b"/p", SPREAD))

    def look(*_) -> None:
        for number, client in space.clients.items():
            group = client.tree.state.group
            own = [path for path in [*NAMES, b"/p/ttl"] if group.owns(path)]
            assert client.count(b"/p") == len(own)
            assert client.tree.reapable(2**40) == [path for path in own if path == b"/p/ttl"]
            for path in set(NAMES) - set(own):
                assert client.get(path).error == ErrorCode.MOVED
            if strays := sorted(set(NAMES) - set(own)):
                reply = client.send(wire.set_data(strays[0], b""))
                assert reply == Waits(SEAL) or reply.error == ErrorCode.MOVED
            if b"/p" in group.shards.spread:
                reply = client.ask(page(b"/p")).body
                assert sorted(b"/p/" + name for name in read_page(Reader(reply)).names) == sorted(
                    own
                )
                assert INT.unpack(reply[-12:-8]) == (len(own),)
            if number == 1:
                assert client.get(b"/p", OpCode.EXISTS).stat().num_children == len(own)

    mover = space.mover(1)
    assert [mover.move(b"/p", look)[-1] for _ in range(2)] == ["2", "3"]
    look()
    mover.sweep()
    assert sum(len(within(tree, b"/p/")) for tree in space.trees.values()) == len(NAMES) + 1


@catches("seal-ignores-prepared")
def test_a_seal_waits_for_the_transactions_that_were_prepared() -> None:
    """They finish under it, while other writes and reads of the shard wait."""
    space = filled()
    source, txn = space.clients[1], space.new_id(3)
    source.do(wire.create(b"/other"), prepare(txn, wire.set_data(NAMES[0], b"new")))
    source.do(reshard(b"/p", 2))
    rest, _ = space.mover(1).until(b"/p", OpCode.PREPARE)
    assert OpCode.DECIDE not in [next(rest)[1].opcode for _ in range(4)]
    for write in (wire.set_data(NAMES[1], b""), wire.create(b"/p/c"), wire.delete(NAMES[1])):
        assert source.send(write) == Waits(SEAL)
    assert source.must_wait(wire.get(OpCode.EXISTS, b"/p/c"))
    source.do(wire.set_data(b"/other", b""), finish(txn))
    list(rest)
    assert space.clients[2].get(NAMES[0]).data() == b"new"
    assert source.send(wire.set_data(NAMES[1], b"")).error == ErrorCode.MOVED


@catches("import-not-fenced")
def test_a_late_slice_of_an_older_mover_is_refused() -> None:
    """It would put an old value over the newer mover's."""
    space = filled()
    source = space.clients[1]
    source.do(reshard(b"/p", 2))
    rest, _ = space.mover(1).until(b"/p", OpCode.STAGE)
    _, late = next(rest)
    source.do(wire.set_data(b"/p", b"new"))
    assert space.mover(1).move(b"/p") == ""
    space.mover(2).sweep()
    rest, _ = space.mover(1).until(b"/p", OpCode.PREPARE)
    space.supervisors[2].send(late)
    list(rest)
    assert space.clients[2].get(b"/p").data() == b"new"


def test_the_target_sweeps_after_a_mover_that_is_gone(space: Namespace) -> None:
    """Also the ancestors that it has made."""
    space.create(b"/p/0/deep", b"/p/0/deep/c")
    space.clients[1].do(reshard(b"/p/0/deep", 2))
    space.mover(1).until(b"/p/0/deep", OpCode.PREPARE)
    target, sweeper = space.trees[2], space.mover(2)
    assert not target.state.group.has_work(1_000)
    target.begin_batch(1_000 + IMPORT_IDLE_MS, 2)
    assert target.state.group.pending(target.time_ms).has_strays
    list(sweeper.steps(sweeper.mover.sweep()))
    sweeper.sweep()
    assert (within(target), target.state.group.is_moving) == ({}, False)


def test_a_subtree_moves_less_the_shards_below_it(space: Namespace) -> None:
    """A spread path in it takes its data along, and leaves its ranges."""
    space.create(b"/p/0/a", b"/p/0/a/b", b"/p/1/x", data=b"deep")
    for path, target in ((b"/p/0/a", 2), (b"/p/2", 3), (b"/p/1", SPREAD)):
        space.reshard(path, target)
    owner = space.owner_of(b"/p/1/x")
    space.reshard(b"/p", 2)
    owners = [space.owner_of(path) for path in (b"/p/0", b"/p/1", b"/p/2", b"/p/1/x")]
    assert owners == [2, 2, 3, owner]
    assert [space.clients[2].get(path).data() for path in (b"/p/0", b"/p/1")] == [b"old"] * 2
    assert sum(client.count(b"/p") for client in space.clients.values()) == len(NAMES) + 3


def test_an_object_moves_with_its_state_and_its_parked_call(space: Namespace) -> None:
    """The target tries that call again."""
    source, target = space.clients[1], space.clients[2]
    for client in (source, target):
        activate(client.tree)
    source.do(call(b"/p/o", "grow", 3), call(b"/p/o", "until", 2_000))
    record, names = records(source.tree)[b"/p/o"], source.get(b"/p/o", OpCode.GET_CHILDREN).body
    source.do(routes(), reshard(b"/p", 2))
    mover = space.mover(1)
    assert mover.move(b"/p", lambda *_: assert_restorable(space)) == "placed with group 2"
    mover.sweep()
    assert records(target.tree)[b"/p/o"] == record
    assert target.get(b"/p/o", OpCode.GET_CHILDREN).body == names
    assert target.tree.host.timers.take(1_000, 9) == [b"/p/o"]
    assert not source.tree.state.objects
    target.do(call(b"/p/o", "grow", 1))


@pytest.mark.sampled
@pytest.mark.parametrize("target_ms", [1_000, 900_000])
@pytest.mark.parametrize("is_set", [False, True])
def test_an_object_takes_its_clock_along(space: Namespace, target_ms: int, is_set: bool) -> None:
    """Its deadline is neither early nor late after two moves, a restart, and a ``set``."""
    for number, time_ms in ((1, 50_000), (2, 7_000), (3, target_ms)):
        activate(space.trees[number])
        space.trees[number].begin_batch(time_ms, 2)
    space.clients[1].do(call(b"/p/o", "grow", 1))
    space.reshard(b"/p", 2)
    space.trees[2].begin_batch(7_100, 2)
    space.reshard(b"/p", 3)
    target = space.clients[3]
    target.tree.restore(list(target.tree.snapshot()))
    target.tree.bind_classes()
    target.tree.begin_batch(target_ms + 20, 2)
    if is_set:
        target.do(wire.set_data(b"/p/o", Reader(target.get(b"/p/o").body).string()))
    answers = [target.do(call(b"/p/o", "until", due_ms)).body[:1] for due_ms in (50_120, 50_121)]
    assert answers == [RESULT, PARKED]


def test_a_stray_object_that_becomes_a_shell_leaves_digests_equal(space: Namespace) -> None:
    """Its parked call counted for nothing in the digest, and does from then on."""
    source = space.clients[1]
    for tree in space.trees.values():
        activate(tree)
    source.do(call(b"/p/o", "until", 2_000), routes(), reshard(b"/p", 2))
    space.mover(1).until(b"/p", OpCode.PREPARE)
    assert_restorable(space)
    (parked,) = within(source.tree, b"/p/o/")
    source.do(reshard(b"/p", 1), wire.delete(parked), wire.delete(b"/p/o"), wire.create(b"/p/o"))
    space.reshard(b"/p/o", 3, b"\0")
    assert_restorable(space)


def test_an_owner_whose_timeout_has_grown_during_the_copy_keeps_it(space: Namespace) -> None:
    """Its holds count on the longer one, and would outlast their znodes."""
    source = space.clients[1]
    source.do(wire.create(b"/p/e", flags=1), routes(), reshard(b"/p", 2))
    rest, _ = space.mover(1).until(b"/p", OpCode.PREPARE)
    source.tree.attach_session(source.id, ROUTING, 30_000, OWNER, ())
    list(rest)
    target = space.trees[2]
    assert target.sessions[target.znodes[b"/p/e"].ephemeral_owner].timeout_ms == 30_000
    assert_restorable(space)


def test_a_sweep_fits_a_small_request_max(space: Namespace) -> None:
    """One that is refused would keep the path from ever coming back."""
    space.create(*[b"/p/%0150d" % number for number in range(20)])
    space.clients[1].do(reshard(b"/p", 2))
    mover = TreeMover(space.supervisors, 1, SLICE_BYTES)
    mover.request_bytes_max = 2_000
    mover.move(b"/p")
    assert max(len(part.frame(1)) for _, part in mover.steps(mover.mover.sweep())) <= 2_000
    assert list(within(space.trees[1])) == [b"/p"]


def test_an_object_moves_to_a_group_that_has_missed_edits_of_its_class(space: Namespace) -> None:
    """A group that was added later has the same code, and has counted fewer switches."""
    for number in (1, 1, 1, 2):
        activate(space.trees[number])
    space.clients[1].do(call(b"/p/o", "grow", 3))
    space.reshard(b"/p", 2)
    assert space.clients[2].do(call(b"/p/o", "grow", 1)).body[1:] == b"\4"


@pytest.mark.parametrize("shift", [0, 1])
def test_no_range_of_a_held_lock_moves(space: Namespace, shift: int) -> None:
    """Whichever range has the contender: a spread path could never be locked again."""
    space.clients[1].do(wire.create(b"/p/lock-0000000001", flags=1))
    ranges = bytes([range_of(b"lock-0000000001") ^ shift])
    space.clients[1].do(reshard(b"/p", 2, ranges, force=True))
    assert "move it as a whole" in space.mover(1).move(b"/p")


def test_no_cached_reply_counts_swept_children(space: Namespace) -> None:
    """A sweep changes no zxid of their parent."""
    source, mover = space.clients[1], space.mover(1)
    source.do(reshard(b"/p", 2, bytes(range(128))))
    mover.move(b"/p")
    before = source.get(b"/p").body
    mover.sweep()
    assert source.get(b"/p").body == before


def lacks_the_class(space: Namespace) -> None:
    activate(space.trees[1])
    space.clients[1].do(call(b"/p/o", "grow", 1))


def cannot_be_saved(space: Namespace) -> None:
    lacks_the_class(space)
    activate(space.trees[2])
    space.clients[1].do(call(b"/p/o", "grow", 1))
    instance = space.trees[1].state.objects[b"/p/o"].instance
    vars(instance.live_object())["jobs"] = object()  # as if through a global variable


def is_of_level_1(space: Namespace) -> None:
    space.trees[1].switch(level_1_switch(Awkward), 1, 0)
    space.clients[1].do(call(b"/p/o", "grow", 1))


def is_frozen(space: Namespace) -> None:
    lacks_the_class(space)
    space.trees[1].audit(audits.Audit(audits.FREEZE, 0, (b"/p/o",)), 0)


@pytest.mark.parametrize(
    ("obstacle", "reason"),
    [
        (lacks_the_class, "group 2 lacks that class"),
        (is_frozen, "is being repaired"),
        (is_of_level_1, "is being converted"),
        (cannot_be_saved, "is being repaired"),
        (lambda space: space.clients[1].do(wire.create(b"/p/e", flags=1)), "cannot follow"),
    ],
)
def test_a_move_is_withdrawn_with_its_reason(space: Namespace, obstacle, reason: str) -> None:
    """Clients can read the reason, and the target keeps nothing."""
    obstacle(space)
    space.clients[1].do(reshard(b"/p", 2))
    assert reason in space.mover(1).move(b"/p")
    progress = space.trees[1].state.group.moves.progress[b"/p"]
    assert (progress.phase, reason in progress.reason) == (WITHDRAWN, True)
    space.mover(2).sweep()
    assert (within(space.trees[2]), space.owner_of(b"/p")) == ({}, 1)


def test_only_supervisors_send_the_movers_requests(space: Namespace) -> None:
    """A client that repeats any of them is refused."""

    def imitate(group: int, part: wire.Part) -> None:
        client = space.clients[group]
        if part.opcode in (OpCode.EXPORT, OpCode.STRAYS):
            assert client.ask(part).error == ErrorCode.NO_AUTH
        else:
            assert client.send(part).error in (ErrorCode.NO_AUTH, ErrorCode.CONFLICT)

    space.clients[1].do(reshard(b"/p", 2))
    mover = space.mover(1)
    assert mover.move(b"/p", imitate) == "placed with group 2"
    for step in mover.steps(mover.mover.sweep()):
        imitate(*step)


def test_a_damaged_slice_or_hand_over_stops_no_node(space: Namespace) -> None:
    """The slice ends its import, and leaves a tree that can be saved and loaded."""
    source, supervisor = space.clients[1], space.supervisors[2]
    source.do(reshard(b"/p", 2))
    for at in range(0, 150, 3):
        space.mover(2).sweep()
        rest, _ = space.mover(1).until(b"/p", OpCode.STAGE)
        move = source.tree.state.group.moves.outgoing.move
        data = bytearray(next(rest)[1].body[len(encode_move(move)) + 8 :])
        data[at] ^= 0x80
        body = encode_move(move) + INT.pack(LAST_PIECE) + encode_buffer(bytes(data))
        supervisor.send(wire.Part(OpCode.STAGE, body))
        assert_restorable(space)
        supervisor.send(wire.Part(OpCode.STAGE, body[: -len(data) - 8] + INT.pack(3) + INT.pack(0)))
    for part, code in [
        (hand_over(move, 0, LONG.pack(0)), ErrorCode.MARSHALLING_ERROR),
        (hand_over(move, 1), ErrorCode.CONFLICT),
        *[(hand_over(move._replace(path=path), 0), -8) for path in (b"/", b"/zookeeper/x", b"x")],
        (hand_over(move._replace(source=3), 0), ErrorCode.BAD_ARGUMENTS),
        (hand_over(move._replace(number=1), 0), ErrorCode.BAD_VERSION),
    ]:
        assert space.supervisors[1].send(prepare(space.new_id(2), part)).error == code
