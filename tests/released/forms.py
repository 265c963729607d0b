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
    access,
    actor_layout,
    actor_records,
    cache_layout,
    cuts,
    extensions,
    feeds,
    groups,
    job_record,
    lock_grants,
    merging,
    merging_rows,
    moves,
    reconciling,
    shards,
)
from quorate.protocol.directory import Servers
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.replication.report import Report, decode_report, encode_report
from quorate.replication.tolerance import Verdict, Weakness


class Form(NamedTuple):
    """A value with its codec.

    Attributes:
        may_grow: it is JSON whose readers ignore unknown keys.
        is_sent: if not, only releases before 0.3.0 send it, and it is not recorded any more.
        sent_as: what this release sends in place of the last one's bytes.
    """

    value: Any
    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    may_grow: bool = False
    is_sent: bool = True
    sent_as: Callable[[bytes], bytes] = bytes


def _jute(value: Any, encode: Callable[[Any], bytes], read: Callable[[Reader], Any]) -> Form:
    return Form(value, encode, lambda data: read(Reader(data, 0)))


def _of_actor(value: Any) -> Form:
    return Form(value, actor_records.encode, partial(actor_records.decode, kind=type(value)))


def _frame(value: Any) -> Form:
    return Form(value, msgpack.encode, partial(msgpack.decode, type=wire.Frame))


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
_NAMED = actor_records.Reminder(9_000, 500, asked=b"pay \x91\x05")
_LOCKED = wire.Joint(b"joint", (8_000, "id"), "/hold", 600, [_BOB], [_BOB], wire.Lock.SHARED)
_FAILURE = job_record.Failure(1_003, "why", "jobs.py:12 in work")
_RETRY = _RUN._replace(attempt=2, cause=job_record.RETRY)
_POLICY = access.Policy(
    7,
    True,
    {"ann": [(b"old", b"hash"), (b"new", b"hash")]},
    [access.Grant(b"/a", "ip", "10.0.0.0/8", 1), access.Grant(b"/b", "sasl", "ann", 31)],
    {b"/b": access.Allowance(1 << 33, access.UNLIMITED)},
)
_LOSS = reconciling.Loss(8_000, "why", [b"/a"])
_DETAILS = reconciling.Details(_MAP, _MAP, 3, {b"/placed": (2, b"acl")}, [_LOSS])
_GROUP_REPORT = reconciling.GroupReport(
    1, b"namespace", (4, 5), (4, 6), 9, 3, True, False, True, _DETAILS, policy_version=7
)
_VERDICT = Verdict(1, (Weakness("absent", (3,), "why"),))
_KEYS = ("", "ann", "bob", "名前")

FORMS = {
    "report": Form(
        Report("disk_full", (1, 3), ((4, "why"),), 0, None, "0.2.0"), encode_report, decode_report
    ),
    "negotiate": Form(
        extensions.Negotiate(500, ("a", 1), ("b", 2), True),
        lambda value: extensions.encode_negotiate(*value),
        extensions.parse_negotiate,
        # The last release must grant no hang-up timeout, and ignores bytes at the end.
        sent_as=lambda then: bytes(4) + then[4:] + then[:4],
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
    )._replace(is_sent=False),
    "actor ask": _frame(
        wire.Ask("id", 8_000, _ANN, b"pay \x90", False, _JOINT, 2, 3, 4, 5, True)
    )._replace(is_sent=False),
    "actor over": _frame(wire.Over(_ANN, b"joint", wire.Ending.ABORTED)),
    "actor heard": _frame(wire.Heard(3, True)),
    "actor reply": _frame(wire.Reply(2, wire.Status.AGAIN, b"answer", [_CHANGE], b"doom", [6])),
    "actor behind": _frame(wire.Behind(_ANN, b"joint", [(_BOB, (8_000, "id"))])),
    "actor proof of a worker": _frame(
        wire.Proof(b"nonce", wire.digest(b"secret", b"role", "a:1", b"1", b"2"), 1)
    ),
    "actor ask with a key and a trace": _frame(
        wire.Ask("id", 8_000, _ANN, b"pay \x90", False, _LOCKED, 2, 3, 4, 5, True, b"r" * 16, b"t")
    ),
    "actor record with a named reminder": _of_actor(
        actor_records.Record(_STATE, reminders={"order 1": _NAMED})
    ),
    "actor letter with a delay and a trace": Form(
        actor_records.Letter("id", b"pay \x90", 8_000, name="order 1", due_ms=9_000),
        partial(actor_records.encode_letter, trace=b"traceparent"),
        partial(actor_records.decode, kind=actor_records.Letter),
    ),
    "actor receipt": _of_actor(actor_records.Receipt(b"fingerprint", b"answer")),
    "actor trial with a key": _of_actor(actor_records.Trial(_LETTER, fingerprint=b"fingerprint")),
    "job record with a history": Form(
        _JOB._replace(
            last=_RETRY,
            error=_FAILURE,
            unknown=6,
            retry_ms=3_000,
            history=(job_record.Entry(_RUN, _FAILURE),),
            is_command=True,
        ),
        job_record.encode,
        job_record.decode,
        may_grow=True,
    ),
    "report of a leader": Form(
        Report("", (2, 3), (), 8, _VERDICT, "0.3.0", ((3, "lagging"),)),
        encode_report,
        decode_report,
    ),
    "access policy": _jute(_POLICY, access.encode_policy, access.read_policy),
    "access sessions": _jute(
        [access.SessionRow(0x11, (("sasl", "ann"),), True, [b"/b/lock/1"])],
        lambda rows: len(rows).to_bytes(4) + b"".join(map(access.encode_session_row, rows)),
        access.read_session_rows,
    ),
    "cache survey": _jute(
        cache_layout.Survey(b"/lock", True, False, [b"/other"]),
        cache_layout.encode_survey,
        cache_layout.read_survey,
    ),
    "lock ruling": Form(
        lock_grants.Ruling(lock_grants.GRANTED, "name"),
        lambda value: lock_grants.encode_ruling(value.verdict, value.name.encode()),
        partial(lock_grants.parse_ruling, at=0),
    ),
    "machine card": _of_machine(
        meeting.Card(_MACHINE, meeting.Founding({"db1": "a:1"}, [1, 2], 3, "file"), _PLAN, True)
    ),
    "machine report": _of_machine(records.Report(_MACHINE, {2: _REPLICA}, 7)),
    "machine wish": _of_machine(records.Wish(records.Verb.DRAIN, "db1", 2)),
}

AGREED = {
    "groups layout": shards.encode_layout(_LAYOUT),
    "groups report": reconciling.encode_report(_GROUP_REPORT, is_whole=True),
    "groups ranges": bytes(shards.range_of(key.encode()) for key in _KEYS),
    "cut": cuts.encode_cut(9, 50),
    "read in a view": cuts.encode_in_view(9, 4, b"body"),
    "actor partitions": bytes(actor_layout.partition_of(key, 64) for key in _KEYS),
    "actor owners": "".join(actor_layout.owners_of("Account", [("a", 1), ("b", 1)], 64)).encode(),
    "actor alarm": _ANN.alarm(9_000).encode(),
    "actor delayed message": _ANN.mail(9_000).encode(),
    "actor receipt path": _ANN.receipt("9f86").encode(),
    "job orders": " ".join(job_record.ORDERS).encode(),
    "cache lock": cache_layout.lock_below(b"/team", cache_layout.common_lock(b"/team/a")),
    "feed question": feeds.QUESTION.pack(1, 2, feeds.CLOSING, b"s" * feeds.SCOPE_BYTES, 77),
    "feed page": feeds.PAGE_HEAD.pack(1, 2, 0, feeds.NO_SCOPE, 77) + feeds.ENTRY_HEAD.pack(7, 2, 3),
    "feed flags": bytes(
        [feeds.LIVE, feeds.LOADING, feeds.FIRST, feeds.LAST, feeds.BEHIND, feeds.NOT_STARTED]
    ),
    "own events": feeds.FEED_EVENT.to_bytes(2) + lock_grants.VERDICT_EVENT.to_bytes(2),
    **{
        f"{kind.__name__} {member.name}": member.to_bytes(4, signed=True)
        for kind in (
            *(OpCode, ErrorCode, groups.Presence, wire.Status, wire.Ending),
            *(access.Question, access.Exposure, reconciling.Doubt, reconciling.Step),
        )
        for member in kind
    },
}
"""What all processes must compute alike; only the bytes are compared."""
