"""Samples of what groups, actors, jobs, merging values and machines send and store.

``samples.py`` records them with its own. Clients, workers and machines are upgraded one at a time
too, so they need both directions like nodes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from msgspec import msgpack

from quorate.client.core.actors import wire
from quorate.machines import meeting, records
from quorate.protocol import (
    actor_layout,
    actor_records,
    cuts,
    extensions,
    groups,
    job_record,
    merging,
    merging_rows,
    moves,
    shards,
)
from quorate.protocol.directory import Servers
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.replication.report import Report, decode_report, encode_report


class Form(NamedTuple):
    """A value with its codec.

    Attributes:
        may_grow: it is JSON whose readers ignore unknown keys.
        as_released: drops from today's bytes the trailing fields that releases' readers ignore.
    """

    value: Any
    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    may_grow: bool = False
    as_released: Callable[[bytes], bytes] = bytes


def _jute(value: Any, encode: Callable[[Any], bytes], read: Callable[[Reader], Any]) -> Form:
    return Form(value, encode, lambda data: read(Reader(data, 0)))


def _of_actor(value: Any) -> Form:
    return Form(value, actor_records.encode, partial(actor_records.decode, kind=type(value)))


def _frame(value: Any) -> Form:
    return Form(value, msgpack.encode, partial(msgpack.decode, type=wire.Frame))


def _without_lock(data: bytes) -> bytes:
    """``test_mixed_workers.py`` shows that real workers of d4f4c14a ignore the later fields."""
    ask = msgpack.decode(data)
    ask[1 + wire.Ask.__struct_fields__.index("joint")].pop()
    return msgpack.encode(ask[: 1 + wire.Ask.__struct_fields__.index("receipt")])


def _without_level(data: bytes) -> bytes:
    return msgpack.encode(msgpack.decode(data)[: 1 + wire.Proof.__struct_fields__.index("level")])


def _of_machine(value: Any) -> Form:
    return Form(value, records.encode, partial(records.decode, type(value)), may_grow=True)


_TXN = groups.TransactionId(2, 0x11, 7)
_MAP = shards.ShardMap(5, {b"/placed": 3}, {b"/spread": bytes([1, 3] * 128)}, [1, 3], 4)
_LAYOUT = shards.Layout(3, b"namespace", {1: Servers(0, "a:1"), 3: Servers(2, "b:1,c:1")}, _MAP)
_ROWS = {b"field seen": b"Count", b'max ["top"]': b"2.5", b'sum ["seen"]': b"12"}
_ANN = actor_layout.Actor("Account", 17, "änn/1")
_BOB = actor_layout.Actor("Account", 3, "bob")
_REMINDER = actor_records.Reminder(9_000, 500, "0 9 * * *", "Europe/Berlin", True)
_LETTER = actor_records.Letter("id", b"pay \x90", 8_000, "it raised", _REMINDER)
_STATE = actor_records.State(b"base", 77, 2, {"kept": b"field"})
_JOINT = wire.Joint(b"joint", (8_000, "id"), "/hold", 600, [_BOB], [_BOB, _ANN])
_CHANGE = wire.Change(_ANN, 4, b"record", (1, 2), [(_BOB, b"letter")], "hold", b"joining", 3)
_RUN = job_record.Occurrence(1_000, 1_001, "ann", 77, "failed", 1_002)
_JOB = job_record.JobRecord("every 1s", 1_500, 2_000, _RUN, job_record.Failure(1_003, "why"), 4, 5)
_MACHINE = records.Machine("a1", "db1", "east", "db1.example", 2181)
_GROUP = records.GroupPlan(
    {4: "a1"}, {1: "b:2281"}, 5, {1: "b2"}, records.Stage.SERVING, 4, [2], {4: 6}
)
_PLAN = records.Plan(
    "origin", 3, {"a1": _MACHINE}, {2: _GROUP}, [1, 2], 4, 7, 1, ["db2"], ["c3"], ["why"], "file"
)
_REPLICA = records.Replica(4, "why", records.Lead(8, [1, 4], [5], True, [4, 5], [4]))
_KEYS = ("", "ann", "bob", "名前")

FORMS = {
    "report": Form(
        Report("disk_full", (1, 3), ((4, "why"),), 0, None, "0.2.0"), encode_report, decode_report
    ),
    "negotiate": Form(
        extensions.Negotiate(500, ("a", 1), ("b", 2), True),
        lambda value: extensions.encode_negotiate(*value),
        extensions.parse_negotiate,
    ),
    "granted": Form(
        extensions.Granted(500, 600, 700), extensions.encode_granted, extensions.parse_granted
    ),
    "cut answer": _jute(cuts.CutAnswer(True, 9, 50), cuts.encode_answer, cuts.read_answer),
    "groups page": _jute(
        groups.Page(5, b"\1\2", [b"a", b"b"], b"cursor"), groups.encode_page, groups.read_page
    ),
    "groups pending": _jute(
        groups.Pending([groups.OpenTransaction(_TXN, 900, b"\3", 4, 9)], {b"/a": 3}, True),
        groups.encode_pending,
        groups.read_pending,
    ),
    "move request": _jute(
        (b"/a", moves.Reshard(3, b"\1\2", True)),
        lambda value: moves.encode_reshard(*value),
        moves.read_reshard,
    ),
    "move": _jute(moves.Move(b"/a", 1, 7, 3, b"\1\2"), moves.encode_move, moves.read_move),
    "move progress": _jute(
        moves.Progress(b"/a", 3, moves.CATCHING_UP, 4, 5, "why"),
        moves.encode_progress,
        moves.read_progress,
    ),
    "move slice": _jute(
        moves.Slice("why", True, 2, False, 5, b"top", 3, b"data"),
        moves.encode_slice,
        moves.read_slice,
    ),
    "move sweep": _jute(moves.Sweep(7, True, [b"/a/b"]), moves.encode_sweep, moves.read_sweep),
    "merging rows": Form(
        _ROWS, lambda rows: merging_rows.HEAD + merging_rows.encode(rows), merging_rows.parse_whole
    ),
    "merging deltas": _jute(
        [merging.Delta(b"replica", 5, 6, 7, b"lines")], merging.encode_deltas, merging.read_deltas
    ),
    "job record": Form(_JOB, job_record.encode, job_record.decode, may_grow=True),
    "actor record": _of_actor(
        actor_records.Record(_STATE, {"id": (8_000, b"answer")}, 7_000, {"pay": _REMINDER})
    ),
    "actor letter": _of_actor(_LETTER),
    "actor trial": _of_actor(actor_records.Trial(_LETTER, "mail", True, 2)),
    "actor hello": _frame(wire.Hello(1, "caller", b"nonce")),
    "actor proof": _frame(
        wire.Proof(b"nonce", wire.digest(b"secret", b"role", "a:1", b"1", b"2"))
    )._replace(as_released=_without_level),
    "actor ask": _frame(
        wire.Ask("id", 8_000, _ANN, b"pay \x90", False, _JOINT, 2, 3, 4, 5, True)
    )._replace(as_released=_without_lock),
    "actor over": _frame(wire.Over(_ANN, b"joint", wire.Ending.ABORTED)),
    "actor heard": _frame(wire.Heard(3, True)),
    "actor reply": _frame(wire.Reply(2, wire.Status.AGAIN, b"answer", [_CHANGE], b"doom", [6])),
    "actor behind": _frame(wire.Behind(_ANN, b"joint", [(_BOB, (8_000, "id"))])),
    "machine card": _of_machine(
        meeting.Card(_MACHINE, meeting.Founding({"db1": "a:1"}, [1, 2], 3, "file"), _PLAN, True)
    ),
    "machine report": _of_machine(records.Report(_MACHINE, {2: _REPLICA}, 7)),
    "machine wish": _of_machine(records.Wish(records.Verb.DRAIN, "db1", 2)),
}

AGREED = {
    "groups layout": shards.encode_layout(_LAYOUT),
    "groups ranges": bytes(shards.range_of(key.encode()) for key in _KEYS),
    "cut": cuts.encode_cut(9, 50),
    "read in a view": cuts.encode_in_view(9, 4, b"body"),
    "actor partitions": bytes(actor_layout.partition_of(key, 64) for key in _KEYS),
    "actor owners": "".join(actor_layout.owners_of("Account", [("a", 1), ("b", 1)], 64)).encode(),
    "actor alarm": _ANN.alarm(9_000).encode(),
    **{
        f"{kind.__name__} {member.name}": member.to_bytes(4, signed=True)
        for kind in (OpCode, ErrorCode, groups.Presence, wire.Status, wire.Ending)
        for member in kind
    },
}
"""What all processes must compute alike; only the bytes are compared."""
