"""A sample of every message between nodes and of every stored form, with distinct field values.

This release decodes the samples of every release to the same values. While a cluster is upgraded,
it works together with the last release, so it also encodes those values to that release's bytes.
"""

from typing import Any

from quorate.cluster.peer_checks import Refusal, decode_verdict, encode_verdict
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Damage, Entry, EntryKind, SnapshotMeta
from quorate.consensus.raft import messages as raft
from quorate.consensus.raft.codec import decode, decode_hard_state, encode, encode_hard_state
from quorate.protocol.peer import Hello, PeerConnection, encode_frame
from quorate.replication.batch import encode_entry, encode_sub_batch, iterate_sub_batches
from quorate.service.batch import (
    AddIdentities,
    Attach,
    BackupCut,
    Dismiss,
    Expire,
    Found,
    Frames,
    Open,
    Ran,
    Reap,
    SilentSession,
    Switch,
    Wake,
    encode_run,
    read_run,
)
from quorate.storage.identity import Identity
from quorate.storage.record import (
    RecordKind,
    SegmentHeader,
    Stamp,
    decode_group,
    decode_group_header,
    decode_segment_header,
    encode_group,
    encode_segment_header,
    segment_key,
)
from quorate.storage.repair import Marker
from quorate.tree.objects.audits import Audit
from released.forms import AGREED, FORMS

_ME = ("digest", "me:hash")
_ENTRIES = [
    Entry(1, 7, EntryKind.BATCH, b"payload"),
    Entry(2, 8, EntryKind.NOOP, b""),
]
RAFT: dict[str, Any] = {
    "raft vote request": raft.VoteRequest(3, 0x102030405, 2, True, False),
    "raft vote reply": raft.VoteReply(3, 4, False, True),
    "raft append": raft.Append(8, 0, 6, 5, _ENTRIES),
    "raft append reply": raft.AppendReply(8, 77),
    "raft append rejected": raft.AppendRejected(8, 77, 6, 70),
    "raft heartbeat": raft.Heartbeat(8, 77, 9),
    "raft heartbeat reply": raft.HeartbeatReply(8, 9),
    "raft term notice": raft.TermNotice(9),
    "raft read request": raft.ReadRequest(9, 12),
    "raft read reply": raft.ReadReply(9, 12, 77),
    "raft install chunk": raft.InstallChunk(
        9, SnapshotMeta(70, 6, Configuration.of((1, 2, 3), (4,)).encode()), 4096, b"chunk", True
    ),
    "raft install reply": raft.InstallReply(9, 70, 4101, False),
    "raft timeout now": raft.TimeoutNow(9),
    "raft reminder": raft.Reminder(9, 8, 77, 5, True),
    "raft term query": raft.TermQuery(9, 5, 12),
    "raft term answer": raft.TermAnswer(9, 5),
    "raft removal notice": raft.RemovalNotice(9, 77),
    "raft lease promise": raft.LeasePromise(9, 5, 500),
    "raft promise request": raft.PromiseRequest(9, 1_000, 40),
    "raft promised": raft.Promised(9, 1_000, 40),
    "raft lease request": raft.LeaseRequest(9, 5, 1_000),
    "raft lease grant": raft.LeaseGrant(9, 5, 1_000, 34, 7),
    "raft repair query": raft.RepairQuery(9, 1 << 61, 77),
    "raft repair answer": raft.RepairAnswer(9, 1 << 61, 80),
}
RUNS: dict[str, Any] = {
    "run frames": Frames(0x11, 5, b"\0\0\0\4xxxx"),
    "run open": Open(5, 10_000, b"p" * 16, (_ME,)),
    "run attach": Attach(0x11, 6, 10_000, b"p" * 16, ()),
    "run identities": AddIdentities(0x11, 6, (_ME, ("world", "anyone"))),
    "run expire": Expire(1_700_000_000_000, (SilentSession(0x11, 2, 3, 6),), epoch=8),
    "run reap": Reap((b"/container",)),
    "run switch": Switch(8, 2, 3, 4, 5, b"Stock"),
    "run switch with a lineage": Switch(8, 2, 3, 4, 5, b"Stock", b"lineage"),
    "run wake": Wake(b"/stock"),
    "run audit": Audit(1, 77, (b"/a", b"/b"), b"data"),
    "run found": Found(2, 3, b"namespace"),
    "run backup": BackupCut(9),
    "run dismiss": Dismiss(7, (3, 4)),
    "run ran": Ran(7, 3, b"outcome"),
}
HELLO = Hello("c1" * 16, 2, "d2" * 16, 3, 0x0102030405060708, version=2, version_min=2)
HELLOS = {
    "hello": HELLO,
    "hello with all fields": HELLO._replace(
        address="a:2281",
        client_address="a:2181",
        more_addresses=("b:2281", "c:2281"),
        level=3,
        began_with=0x01020304,
        meant=1,
        reports=True,
    ),
}
VERDICTS = {
    "verdict welcome": None,
    "verdict refused": Refusal("wörds", is_final=False),
    "verdict wrong directory": Refusal("stop", is_final=True),
}
SUB_BATCH = (2, 3, 9, b"runs")
IDENTITY = Identity(b"c" * 16, 2, b"d" * 16, 3, True, ((1, b"e" * 16),), "1=a:2281,2=b:2281")
MARKER = Marker(Damage(True, "wörds"), is_pending=True, hard_state=b"term and vote")
SEGMENT = SegmentHeader(number=2, first_sequence=9, next_index=70, floor=60, chain=0x01020304)
RECORDS = [
    (kind, kind == RecordKind.ENTRY, 6, index, b"payload" if kind <= RecordKind.HARD_STATE else b"")
    for index, kind in enumerate(RecordKind, 70)
]
_STAMP = Stamp(IDENTITY.cluster_id, IDENTITY.directory_id, IDENTITY.node_id)
_KEY = segment_key(_STAMP, SEGMENT.number)


def encoded_samples() -> dict[str, bytes]:
    """Every sample as it goes over the wire, by name."""
    samples = {name: encode(message) for name, message in RAFT.items()}
    samples |= {name: encode_run(run) for name, run in RUNS.items()}
    samples |= {name: encode_verdict(verdict) for name, verdict in VERDICTS.items()}
    samples["sub-batch"] = encode_sub_batch(*SUB_BATCH)
    samples["entry payload"] = encode_entry(1_700_000_000_000, [samples["sub-batch"]])
    samples |= {name: hello.encode() for name, hello in HELLOS.items()}
    samples["frame"] = b"".join(encode_frame(0, samples["hello"])) + b"".join(
        encode_frame(1, samples["raft heartbeat"])
    )
    samples["identity"] = IDENTITY.encode()
    samples["repair marker"] = MARKER.encode()
    samples["hard state"] = encode_hard_state(9, 2)
    samples["segment header"], chain = encode_segment_header(_STAMP, SEGMENT)
    parts, _ = encode_group(RECORDS, key=_KEY, sequence=9, chain=chain)
    samples["group"] = b"".join(parts)
    samples |= {name: form.encode(form.value) for name, form in FORMS.items() if form.is_sent}
    return samples | AGREED


def check_decoded(name: str, data: bytes) -> None:
    """The bytes of a sample, however old, still mean what they meant."""
    if name in RAFT:
        assert decode(data) == RAFT[name]
    elif name in RUNS:
        assert read_run(data, 0) == (RUNS[name], len(data))
    elif name in FORMS:
        assert FORMS[name].decode(data) == FORMS[name].value
    elif name in VERDICTS:
        assert decode_verdict(data) == VERDICTS[name]
    elif name == "sub-batch":
        (found,) = iterate_sub_batches(data)
        assert (found.node, found.incarnation, found.number, found.payload) == SUB_BATCH
    elif name in HELLOS:
        assert Hello.decode(data) == HELLOS[name]
    elif name == "frame":
        connection = PeerConnection()
        assert connection.receive(data) == [(1, encode(RAFT["raft heartbeat"]))]
        assert connection.hello == HELLO
    elif name == "identity":
        assert Identity.decode(data) == IDENTITY
    elif name == "repair marker":
        assert Marker.decode(data) == MARKER
    elif name == "hard state":
        assert decode_hard_state(data) == (9, 2)
    elif name == "segment header":
        decoded = decode_segment_header(data)
        assert decoded is not None
        assert (decoded.stamp, decoded.header) == (_STAMP, SEGMENT)
    elif name == "group":
        header = decode_group_header(data, 0, _KEY)
        assert header is not None
        group = decode_group(data, 0, key=_KEY, sequence=9, chain=header.before)
        assert group is not None
        assert group.records == RECORDS
    else:
        assert name in ("entry payload", *AGREED), f"no sample is named {name}"
