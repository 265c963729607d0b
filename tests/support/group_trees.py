"""The trees of several groups, spoken to in frames: no service, no client, no network."""

from collections.abc import Sequence
from itertools import count
from typing import Any, NamedTuple

from quorate.client.core.requests import claim
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import OWN_SESSION_PREFIX
from quorate.protocol.groups import (
    ANY_ZXID,
    SUPERVISOR_SCHEME,
    TransactionId,
    encode_id,
    encode_longs,
    encode_mark,
)
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import Move, Reshard, encode_move, encode_reshard
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import Part, Reply
from quorate.tree.sessions.sessions import Owner
from quorate.tree.state import check_state
from quorate.tree.store.znode import encode_record
from quorate.tree.tree import Tree
from support.tree_mover import TreeMover

OWNER = Owner(1, 1, 1)
ROUTING = OWN_SESSION_PREFIX.ljust(16, b"r")
ZOOKEEPER = bytes(16)
SUPERVISOR = (SUPERVISOR_SCHEME, "")
OPEN_TOP = LONG.pack(0) + INT.pack(0) + wire.OPEN_ACL_WIRE


class Waits(NamedTuple):
    """In place of a reply: the write has met this lock."""

    path: bytes


def unchanged(path: bytes, mzxid: int = ANY_ZXID, pzxid: int = ANY_ZXID) -> Part:
    return Part(OpCode.UNCHANGED, encode_buffer(path) + LONG.pack(mzxid) + LONG.pack(pzxid))


def prepare(txn: TransactionId, *parts: Part) -> Part:
    return Part(OpCode.PREPARE, encode_id(txn) + wire.multi(parts).body)


def decide(
    txn: TransactionId,
    others: Sequence[int],
    *parts: Part,
    forget: Sequence[int] = (),
    mark: int = 0,
) -> Part:
    head = encode_id(txn) + encode_buffer(bytes(others)) + encode_longs(list(forget))
    return Part(OpCode.DECIDE, head + wire.multi(parts).body + encode_mark(mark))


def finish(txn: TransactionId, *, commit: bool = True, mark: int = 0) -> Part:
    return Part(OpCode.FINISH, encode_id(txn) + bytes([commit]) + encode_mark(mark))


def outcome(txn: TransactionId) -> Part:
    return Part(OpCode.OUTCOME, encode_id(txn))


def forget(txn: TransactionId) -> Part:
    return Part(OpCode.FORGET, LONG.pack(txn.session) + encode_longs([txn.number]))


def routes() -> Part:
    """Mark the sender as a client that follows its ephemerals to other groups."""
    return Part(OpCode.CLAIM, claim(0, [], []).body)


def reshard(path: bytes, group: int, ranges: bytes = b"", *, force: bool = False) -> Part:
    return Part(OpCode.RESHARD, encode_reshard(path, Reshard(group, ranges, force)))


def hand_over(move: Move, map_version: int, top: bytes = OPEN_TOP) -> Part:
    return Part(OpCode.HAND_OVER, encode_move(move) + LONG.pack(map_version) + encode_buffer(top))


def page(path: bytes, cursor: bytes = b"") -> Part:
    return Part(OpCode.LIST, encode_buffer(path) + encode_buffer(cursor))


def code_of(reply: Reply | Waits) -> int:
    """The error in the header of a request with parts, or else that of its refused part."""
    assert isinstance(reply, Reply), reply
    if reply.error:
        return reply.error
    return next((code for _, code, _ in reply.results() if code), 0)


def records(tree: Tree) -> dict[bytes, bytes]:
    """All that is replicated of each znode."""
    return {path: encode_record(path, znode) for path, znode in tree.state.znodes.items()}


class Caller:
    """A session in one group."""

    def __init__(self, tree: Tree, *identities: tuple[str, str], password: bytes = ROUTING) -> None:
        self.tree = tree
        self.id = tree.open_session(password, 10_000, OWNER, identities).session_id
        self.watcher: Any = None

    def send(self, part: Part) -> Any:
        """The ``Reply`` to a write, or ``Waits``."""
        out: list[bytes] = []
        blocked = self.tree.apply_frames(self.id, OWNER, part.frame(1), 1_000, out)
        check_state(self.tree.state)
        assert len(out) == (blocked is None)
        return Waits(blocked[1]) if blocked else wire.decode_reply(out[0])

    def do(self, *parts: Part) -> Reply:
        """Send writes that must succeed; return the last reply."""
        for part in parts:
            reply = self.send(part)
            has_parts = part.opcode in (OpCode.MULTI, OpCode.PREPARE, OpCode.DECIDE)
            assert isinstance(reply, Reply), reply
            assert (code_of(reply) if has_parts else reply.error) == 0, reply
        return reply

    def ask(self, part: Part) -> Reply:
        out: list[bytes] = []
        self.tree.read(self.tree.sessions[self.id], part.frame(1), self.watcher, out)
        return wire.decode_reply(out[0])

    def get(self, path: bytes, opcode: int = OpCode.GET_DATA) -> Reply:
        return self.ask(wire.get(opcode, path, watch=self.watcher is not None))

    def must_wait(self, part: Part) -> bool:
        return self.tree.must_wait(self.tree.sessions[self.id], part.frame(1))

    def count(self, path: bytes) -> int:
        return Reader(self.get(path, OpCode.COUNT).body, 8).int64()


class Namespace:
    """Founded groups, each with a routing client and a supervisor; all by group number."""

    def __init__(self, *trees: Tree) -> None:
        self.trees = dict(enumerate(trees, 1))
        for number, tree in self.trees.items():
            tree.begin_batch(1_000, 2)
            assert tree.found_group(number, len(trees), b"name")
        self.clients = {number: Caller(tree) for number, tree in self.trees.items()}
        self.supervisors = {number: Caller(tree, SUPERVISOR) for number, tree in self.trees.items()}
        self._numbers = count(1)

    def owner_of(self, path: bytes) -> int:
        return self.trees[1].state.group.shards.owner_of(path)

    def child_in(self, path: bytes, group: int) -> bytes:
        """A child of a spread path that belongs to this group."""
        children = (b"%b/c%d" % (path, number) for number in count())
        return next(child for child in children if self.owner_of(child) == group)

    def new_id(self, home: int, caller: Caller | None = None) -> TransactionId:
        return TransactionId(home, (caller or self.clients[home]).id, next(self._numbers))

    def mover(self, source: int) -> TreeMover:
        return TreeMover(self.supervisors, source)

    def reshard(self, path: bytes, target: int, ranges: bytes = b"", **options: bool) -> None:
        """Ask for a move, carry it out, and sweep."""
        shards = self.trees[1].state.group.shards
        source = shards.owners_of_ranges(path)[ranges[0]] if ranges else shards.owner_of(path)
        self.clients[source].do(reshard(path, target, ranges, **options))
        mover = self.mover(source)
        while path in self.trees[source].state.group.reshards:
            assert mover.move(path).startswith(("placed", "spread")), mover.result
            mover.sweep()

    def create(self, *paths: bytes, data: bytes = b"") -> None:
        for path in paths:
            self.clients[self.owner_of(path)].do(wire.create(path, data))
