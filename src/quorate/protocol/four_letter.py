"""Output formats of the four-letter words, ZooKeeper's monitoring commands on the client port.

A four-letter word is the first four bytes of a connection; as a frame length they would mean 1.6
GB, so the two cannot be confused. The node answers in text and closes the connection. Field names
and layout are ZooKeeper's, because monitoring agents parse them:

    * Telegraf discards all of ``mntr`` at the first line that does not begin with ``zk_``
    * collectd reads only the first 4,096 bytes of ``mntr``
    * Datadog and zktop read ``stat`` line by line: version, clients up to an empty line, statistics

The driver supplies ``ServerInfo``; ``service/`` supplies ``ServiceStatistics`` and ``Listings``.
The admin address serves the same ``View`` as JSON.

Invariant: a node that is not serving answers with ZooKeeper's message for that, and shows no
statistics that a client might mistake for the cluster's.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeAlias

from quorate.protocol import four_letter_lists as lists
from quorate.protocol.listings import Listings

COMPATIBLE_WITH = "3.8.0"
"""The ZooKeeper version reported to clients, which enable features based on it."""

_BUILT_ON = "01/01/1970 00:00 UTC"
"""Builds record no date, but go-zookeeper needs one, in older versions in this format."""

NO_DIGEST_YET = "This node loaded a large snapshot and still computes its digest: ask again soon"

NOT_SERVING = b"This ZooKeeper instance is not currently serving requests\n"

WORDS: Final = frozenset(
    {b"ruok", b"srvr", b"stat", b"mntr", b"envi", b"isro", b"conf", b"wchs", b"dirs", b"hash"}
    | {b"gtmk", b"stmk", b"cons", b"dump", b"wchp", b"wchc", b"crst", b"srst", b"kill"}
)
"""Every word that ZooKeeper knows."""

ALLOWED_WORDS: Final = WORDS - {
    b"cons",
    b"dump",
    b"wchp",
    b"wchc",
    b"crst",
    b"srst",
    b"stmk",
    b"kill",
}
"""Words allowed by default: those that list no paths and change nothing."""

RESETS: Final = frozenset({b"crst", b"srst"})
"""Words that reset counters; the service performs the reset."""


Figure: TypeAlias = int | float | str


@dataclass(slots=True)
class ServerInfo:
    """A node's identity, role and settings, for four-letter words.

    Attributes:
        mode: ``leader``, ``follower``, ``observer``, ``standalone`` or ``read-only``; empty when
            clients are not served.
        node_id: this node.
        version: of quorate.
        uptime_ms: since the node started.
        peers: other voters; only the leader's ``mntr`` shows them.
        peers_synced: how many of them have all that is committed.
        clock_offset_ms: what to add to monotonic times to get time since 1970.
        configuration: settings in ``name=value`` form, for ``conf``.
        members: the members in the form of ``zoo.cfg``, for ``conf``.
        environment: names and values for ``envi``.
        figures: further metrics for ``mntr``, without ``zk_``.
        directory_bytes: sizes of snapshots and log; looked up when asked for.
    """

    mode: str = ""
    node_id: int = 0
    version: str = ""
    uptime_ms: int = 0
    peers: int = 0
    peers_synced: int = 0
    clock_offset_ms: int = 0
    configuration: dict[str, str] = field(default_factory=dict)
    members: tuple[str, ...] = ()
    environment: dict[str, str] = field(default_factory=dict)
    figures: dict[str, Figure] = field(default_factory=dict)
    directory_bytes: Callable[[], tuple[int, int]] = lambda: (0, 0)


class ServiceStatistics(NamedTuple):
    """Statistics of one node's client service since it started.

    Latencies are those of writes, from arrival to reply, since the last ``srst``. ``*_before`` are
    the counts at that reset, which four-letter words subtract.
    """

    connections: int = 0
    connections_refused: int = 0
    sessions: int = 0
    znodes: int = 0
    ephemerals: int = 0
    watches: int = 0
    outstanding_runs: int = 0
    outstanding_bytes: int = 0
    packets_received: int = 0
    packets_sent: int = 0
    bytes_received: int = 0
    bytes_sent: int = 0
    latency_min_ms: int = 0
    latency_max_ms: int = 0
    latency_sum_ms: int = 0
    latency_count: int = 0
    expired: int = 0
    protocol_errors: int = 0
    writes_refused: int = 0  # because the disk is full
    zxid: int = 0
    packets_received_before: int = 0
    packets_sent_before: int = 0
    data_bytes: int = 0  # of all znodes, estimated

    @property
    def latency_average_ms(self) -> float:
        """Mean latency of writes, 0 when there were none."""
        return self.latency_sum_ms / max(self.latency_count, 1)


class View:
    """Data sources for four-letter words and the admin address, evaluated per request.

    Args:
        info: returns the node's identity, role and settings.
        statistics: returns the counters of the client service.
        held: lists connections, sessions and watches.
        allowed: words allowed on the client port.
        list_max: maximum number of lines per list.
    """

    def __init__(
        self,
        info: Callable[[], ServerInfo],
        statistics: Callable[[], ServiceStatistics],
        held: Listings,
        allowed: frozenset[bytes] = ALLOWED_WORDS,
        list_max: int = 2_000,
    ) -> None:
        self.info = info
        self.statistics = statistics
        self.held = held
        self.allowed = allowed
        self.list_max = list_max


def answer_word(word: bytes, view: View) -> bytes:
    """Answer a four-letter word, one of ``WORDS``."""
    assert word in WORDS
    if word not in view.allowed:
        text = f"{word.decode()} is not executed because it is not in the whitelist.\n"
        if word != _KILL:
            text += "A node answers the words in its setting four_letter_words.\n"
        return text.encode()
    if word == b"ruok":  # frequent health check: skip collecting the info
        return b"imok"
    info = view.info()
    if not info.mode and word in _NEED_A_LEADER:
        return NOT_SERVING
    return _ANSWERS[word](info, view).encode()


def zookeeper_version(info: ServerInfo) -> str:
    """Name the ZooKeeper we are compatible with first: clients' regular expressions want digits."""
    return f"{COMPATIBLE_WITH}-quorate-{info.version}, built on {_BUILT_ON}"


def monitor(info: ServerInfo, statistics: ServiceStatistics) -> dict[str, Figure]:
    """The metrics of ``mntr``, without the ``zk_`` prefix; ZooKeeper's come first."""
    figures: dict[str, Figure] = {
        "version": zookeeper_version(info),
        "server_state": info.mode,
        "ephemerals_count": statistics.ephemerals,
        "num_alive_connections": statistics.connections,
        "avg_latency": round(statistics.latency_average_ms, 4),
        "outstanding_requests": statistics.outstanding_runs,
        "znode_count": statistics.znodes,
        "global_sessions": statistics.sessions,
        "local_sessions": 0,
        "packets_sent": statistics.packets_sent - statistics.packets_sent_before,
        "packets_received": statistics.packets_received - statistics.packets_received_before,
        "watch_count": statistics.watches,
        "min_latency": statistics.latency_min_ms,
        "max_latency": statistics.latency_max_ms,
        "approximate_data_size": statistics.data_bytes,
        "uptime": info.uptime_ms,
        "last_processed_zxid": statistics.zxid,
        "connection_rejected": statistics.connections_refused,
        "stale_sessions_expired": statistics.expired,
        "bytes_received_count": statistics.bytes_received,
        "response_bytes": statistics.bytes_sent,
    }
    if info.mode == "leader":
        figures |= {
            "learners": info.peers,
            "followers": info.peers,  # its name before ZooKeeper 3.5; collectd looks for it
            "synced_followers": info.peers_synced,
            "pending_syncs": 0,
        }
    return figures | info.figures


def _isro(info: ServerInfo, _view: View) -> str:
    if info.mode == "read-only":
        return "ro"
    return "rw" if info.mode else "null"


def _conf(info: ServerInfo, _view: View) -> str:
    lines = [f"{name}={value}\n" for name, value in info.configuration.items()]
    members = [f"{member}\n" for member in info.members]
    return "".join(
        [*lines, f"serverId={info.node_id}\n", *(["membership: \n"] if members else []), *members]
    )


def _envi(info: ServerInfo, _view: View) -> str:
    lines = [f"{name}={value}\n" for name, value in info.environment.items()]
    return "".join(["Environment:\n", f"zookeeper.version={zookeeper_version(info)}\n", *lines])


def _srvr(info: ServerInfo, view: View) -> str:
    return f"Zookeeper version: {zookeeper_version(info)}\n" + _state(info, view.statistics())


def _stat(info: ServerInfo, view: View) -> str:
    statistics = view.statistics()
    clients, shown = lists.clients_text(view.held, view.list_max)
    left_out = statistics.connections - shown
    return (
        f"Zookeeper version: {zookeeper_version(info)}\nClients:\n{clients}\n"
        + _state(info, statistics)
        + (f"Clients not shown: {left_out}\n" if left_out > 0 else "")
    )


def _state(info: ServerInfo, statistics: ServiceStatistics) -> str:
    latency = (  # whole numbers: older versions of go-zookeeper read no others
        f"{statistics.latency_min_ms}/{statistics.latency_average_ms:.0f}"
        f"/{statistics.latency_max_ms}"
    )
    return (
        f"Latency min/avg/max: {latency}\n"
        f"Received: {statistics.packets_received - statistics.packets_received_before}\n"
        f"Sent: {statistics.packets_sent - statistics.packets_sent_before}\n"
        f"Connections: {statistics.connections}\n"
        f"Outstanding: {statistics.outstanding_runs}\n"
        f"Zxid: 0x{statistics.zxid:x}\n"
        f"Mode: {info.mode}\n"
        f"Node count: {statistics.znodes}\n"
    )


def _mntr(info: ServerInfo, view: View) -> str:
    figures = monitor(info, view.statistics())
    return "".join(f"zk_{name}\t{value}\n" for name, value in figures.items())


def _dirs(info: ServerInfo, _view: View) -> str:
    snapshots, log = info.directory_bytes()
    return f"datadir_size: {snapshots}\nlogdir_size: {log}\n"


def _dump(_info: ServerInfo, view: View) -> str:
    statistics = view.statistics()
    return lists.dump_text(
        view.held,
        view.list_max,
        sessions=statistics.sessions,
        connections=statistics.connections,
    )


def _hash(_info: ServerInfo, view: View) -> str:
    found = view.held.digest()
    if found is None:
        return f"{NO_DIGEST_YET}\n"
    zxid, digest = found
    return f"{zxid:x}: {digest:x}\n"


def _trace_mask(_info: ServerInfo, _view: View) -> str:
    return "0"  # there is no trace to mask


_KILL: Final = b"kill"
_NEED_A_LEADER: Final = WORDS - {b"ruok", b"envi", b"isro", b"conf", b"dirs", b"gtmk", b"stmk"}
_ANSWERS: Final[dict[bytes, Callable[[ServerInfo, View], str]]] = {
    b"isro": _isro,
    b"conf": _conf,
    b"envi": _envi,
    b"srvr": _srvr,
    b"stat": _stat,
    b"mntr": _mntr,
    b"dirs": _dirs,
    b"hash": _hash,
    b"gtmk": _trace_mask,
    b"stmk": _trace_mask,
    b"dump": _dump,
    b"cons": lambda info, view: lists.connections_text(
        view.held, view.list_max, info.clock_offset_ms
    ),
    b"wchs": lambda _, view: lists.watch_summary_text(view.held),
    b"wchc": lambda _, view: lists.watches_by_session_text(view.held, view.list_max),
    b"wchp": lambda _, view: lists.watches_by_path_text(view.held, view.list_max),
    b"crst": lambda _info, _view: "Connection stats reset.\n",
    b"srst": lambda _info, _view: "Server stats reset.\n",
}
assert frozenset(_ANSWERS) == WORDS - {b"ruok", _KILL}
