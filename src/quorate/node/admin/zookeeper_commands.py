"""``/commands`` on the admin address: the HTTP commands of ZooKeeper's AdminServer.

    GET /commands           links to all of them
    GET /commands/monitor   one JSON object; also under the command's four letters, /commands/mntr

Names, shapes and the code 200 for everything, errors included, are those of ZooKeeper 3.8: the last
two keys are always ``command`` and ``error``. Values that ZooKeeper lacks are in ``/status``.

The values are those of the four-letter words (``protocol/four_letter.py``), and lists end where
theirs do: then ``cut_after`` says after how many entries.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from quorate.node.admin.request import AdminRequest, Answer, indented_json
from quorate.protocol.four_letter import (
    NO_DIGEST_YET,
    NOT_SERVING,
    ServerInfo,
    View,
    monitor,
    zookeeper_version,
)
from quorate.protocol.listings import ConnectionRow, first, path_text
from quorate.service.read_only_mode import READ_ONLY_MODE

Content: TypeAlias = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Sources:
    """Where answers come from.

    Attributes:
        view: the node as four-letter words show it.
        reset_counters: true: the server's; false: those of the connections.
        status: the node's status.
        settings: in force, as text, by name.
        newest_snapshot: its index and when it was taken, in seconds since 1970; None without one.
    """

    view: View
    reset_counters: Callable[[bool], None]
    status: Callable[[], Mapping[str, Any]]
    settings: Mapping[str, str]
    newest_snapshot: Callable[[], tuple[int, int] | None]


def command_of(path: str) -> str:
    """The full name of the command at this path; empty if there is none."""
    name = _name_in(path)
    return name if name in _COMMANDS else ""


def _name_in(path: str) -> str:
    asked = path.removeprefix("/commands").strip("/")
    return _BY_LETTERS.get(asked, asked)


def answer_command(sources: Sources, request: AdminRequest) -> Answer:
    """Status code, content type and body for one request at or below ``/commands``."""
    if request.method not in ("GET", "HEAD", "POST"):
        return 405, "text/plain", b"only GET and POST\n"
    asked = _name_in(request.path)
    if not asked:
        links = "".join(f'<a href="/commands/{name}">{name}</a>\n<br/>\n' for name in _COMMANDS)
        return 200, "text/html;charset=utf-8", links.encode()
    content = _run(sources, asked)
    return 200, "application/json", indented_json(content, sort_keys=False)


def _run(sources: Sources, name: str) -> Content:
    command = _COMMANDS.get(name)
    if command is None:
        return {"command": name, "error": f"Unknown command: {name}"}
    info = sources.view.info()
    if not info.mode and name not in _NEED_NO_LEADER:
        return {"command": name, "error": NOT_SERVING.decode().strip()}
    content = command(sources, info)
    error = content.pop("error", None)
    return {**content, "command": name, "error": error}


# ---- statistics------------------------------------------------------------------------------


def _configuration(_sources: Sources, info: ServerInfo) -> Content:
    known = info.configuration
    return {
        "client_port": int(known.get("clientPort", -1)),
        "secure_client_port": int(known.get("secureClientPort", -1)),
        "data_dir": known["dataDir"],
        "data_log_dir": known["dataLogDir"],
        "tick_time": int(known["tickTime"]),
        "max_client_cnxns": int(known["maxClientCnxns"]),
        "min_session_timeout": int(known["minSessionTimeout"]),
        "max_session_timeout": int(known["maxSessionTimeout"]),
        "server_id": info.node_id,
        "client_port_listen_backlog": -1,
    }


def _environment(_sources: Sources, info: ServerInfo) -> Content:
    return {"zookeeper.version": zookeeper_version(info), **info.environment}


def _monitor(sources: Sources, info: ServerInfo) -> Content:
    return dict(monitor(info, sources.view.statistics()))


def _server_stats(sources: Sources, info: ServerInfo) -> Content:
    statistics = sources.view.statistics()
    figures = monitor(info, statistics)
    snapshots, log = info.directory_bytes()
    return {
        "version": zookeeper_version(info),
        "read_only": info.mode == READ_ONLY_MODE,
        "server_stats": {
            "packets_sent": figures["packets_sent"],
            "packets_received": figures["packets_received"],
            "fsync_threshold_exceed_count": figures.get("fsync_threshold_exceed_count", 0),
            "server_state": info.mode,
            "outstanding_requests": statistics.outstanding_runs,
            "min_latency": statistics.latency_min_ms,
            "avg_latency": figures["avg_latency"],
            "max_latency": statistics.latency_max_ms,
            "data_dir_size": snapshots,
            "log_dir_size": log,
            "last_processed_zxid": statistics.zxid,
            "num_alive_client_connections": statistics.connections,
            "uptime": info.uptime_ms,
        },
        "node_count": statistics.znodes,
    }


def _stats(sources: Sources, info: ServerInfo) -> Content:
    return _server_stats(sources, info) | _connections(sources, info)


def _directories(_sources: Sources, info: ServerInfo) -> Content:
    snapshots, log = info.directory_bytes()
    return {"datadir_size": snapshots, "logdir_size": log}


def _hash(sources: Sources, _info: ServerInfo) -> Content:
    found = sources.view.held.digest()
    if found is None:
        return {"error": NO_DIGEST_YET}
    zxid, digest = found
    return {"digests": [{"zxid": zxid, "digest": digest}]}


def _last_snapshot(sources: Sources, _info: ServerInfo) -> Content:
    newest = sources.newest_snapshot()
    if newest is None:
        return {"error": "there is no snapshot yet"}
    index, taken_seconds = newest
    return {"index": index, "timestamp": taken_seconds}


# ---- lists -----------------------------------------------------------------------------------


def _connections(sources: Sources, info: ServerInfo) -> Content:
    view = sources.view
    rows, has_more = first(view.held.connections(), view.list_max)
    shown = [_connection(row, info.clock_offset_ms) for row in rows]
    return {"connections": shown, "secure_connections": []} | _cut(view, has_more)


_LAST_UNKNOWN = {
    "last_operation": "NA",
    "last_cxid": -1,
    "last_zxid": -1,
    "last_response_time": 0,
    "last_latency": 0,
}
"""The last request of a connection is not remembered; ZooKeeper shows this after a reset."""


def _connection(row: ConnectionRow, clock_offset_ms: int) -> Content:
    host = f"[{row.address}]" if ":" in row.address else row.address
    head = {
        "remote_socket_address": f"{host}:{row.port}",
        "interest_ops": int(row.is_read),
        "outstanding_requests": row.queued,
        "packets_received": row.received,
        "packets_sent": row.sent,
    }
    if not row.session_id:
        return head
    return head | {
        **_LAST_UNKNOWN,
        "session_id": row.session_id,
        "established": row.since_ms + clock_offset_ms,
        "session_timeout": row.timeout_ms,
        "min_latency": row.latency_min_ms,
        "avg_latency": row.latency_average_ms,
        "max_latency": row.latency_max_ms,
    }


def _dump(sources: Sources, _info: ServerInfo) -> Content:
    groups = ((str(number), paths) for number, paths in sources.view.held.ephemerals())
    # Only the leader knows expiry times; ZooKeeper's followers omit them too.
    return {"expiry_time_to_session_ids": {}} | _grouped(
        sources.view, "session_id_to_ephemeral_paths", groups
    )


def _watches(sources: Sources, _info: ServerInfo) -> Content:
    groups = ((str(number), paths) for number, paths in sources.view.held.watches_by_session())
    return _grouped(sources.view, "session_id_to_watched_paths", groups)


def _watches_by_path(sources: Sources, _info: ServerInfo) -> Content:
    groups = ((path_text(path), ids) for path, ids in sources.view.held.watches_by_path())
    return _grouped(sources.view, "path_to_session_ids", groups)


def _watch_summary(sources: Sources, _info: ServerInfo) -> Content:
    connections, paths, watches = sources.view.held.watch_summary()
    return {"num_connections": connections, "num_paths": paths, "num_total_watches": watches}


def _grouped(view: View, key: str, groups: Iterable[tuple[str, Iterable[bytes | int]]]) -> Content:
    """List the groups, truncated to ``list_max`` members in total."""
    shown: dict[str, list[str | int]] = {}
    remaining, has_more = view.list_max, False
    for head, members in groups:
        if not remaining:
            has_more = True
            break
        found, has_more = first(members, remaining)
        shown[head] = [path_text(one) if isinstance(one, bytes) else one for one in found]
        if has_more:
            break
        remaining -= len(found)
    return {key: shown} | _cut(view, has_more)


def _cut(view: View, has_more: bool) -> Content:
    return {"cut_after": view.list_max} if has_more else {}


# ---- the cluster -----------------------------------------------------------------------------


def _leader(sources: Sources, info: ServerInfo) -> Content:
    status = sources.status()
    address = status["cluster"].get(str(status["leader"]), "")
    return {
        "is_leader": status["leader"] == info.node_id,
        "leader_id": status["leader"],
        "leader_ip": address.rpartition(":")[0].strip("[]"),
    }


def _voting_view(sources: Sources, _info: ServerInfo) -> Content:
    status = sources.status()
    voters = {}
    for node in status["voters"]:
        address = status["cluster"].get(str(node), "")
        voters[str(node)] = {
            "server_addresses": [address],
            "election_addresses": [address],
            "client_address": status["listen"] if node == status["node_id"] else "",
            "learner_type": "participant",
        }
    return {"current_config": voters}


def _observers(sources: Sources, _info: ServerInfo) -> Content:
    status = sources.status()
    learners = [one for one in status["members"] if one["node_id"] in status["learners"]]
    synced = [one for one in learners if one["active"] and not one["lag_entries"]]
    return {"synced_observers": len(synced), "observers": learners}


def _zabstate(sources: Sources, info: ServerInfo) -> Content:
    status = sources.status()
    return {
        "myid": info.node_id,
        "is_leader": status["leader"] == info.node_id,
        "client_address": status["listen"],
        "voting": info.node_id in status["voters"],
        "last_zxid": f"0x{status['zxid']:x}",
        "zab_epoch": status["epoch"],
        "zab_counter": status["commit_index"],
        "zabstate": "broadcast" if info.mode else "election",
    }


# ---- what changes something ------------------------------------------------------------------


def _reset(sources: Sources, *, server: bool) -> Content:
    sources.reset_counters(server)
    return {}


_COMMANDS: dict[str, Callable[[Sources, ServerInfo], Content]] = {
    "configuration": _configuration,
    "connection_stat_reset": lambda sources, _: _reset(sources, server=False),
    "connections": _connections,
    "dirs": _directories,
    "dump": _dump,
    "environment": _environment,
    "get_trace_mask": lambda _sources, _info: {"tracemask": 0},
    "hash": _hash,
    "initial_configuration": lambda _sources, _info: {"initial_configuration": None},
    "is_read_only": lambda _sources, info: {"read_only": info.mode == READ_ONLY_MODE},
    "last_snapshot": _last_snapshot,
    "leader": _leader,
    "monitor": _monitor,
    "observer_connection_stat_reset": lambda _sources, _info: {},  # no such counters here
    "observers": _observers,
    "ruok": lambda _sources, _info: {},
    "server_stats": _server_stats,
    "stat_reset": lambda sources, _: _reset(sources, server=True),
    "stats": _stats,
    "system_properties": lambda sources, _: dict(sources.settings),
    "voting_view": _voting_view,
    "watch_summary": _watch_summary,
    "watches": _watches,
    "watches_by_path": _watches_by_path,
    "zabstate": _zabstate,
}
_NEED_NO_LEADER = frozenset(
    {"configuration", "dirs", "environment", "get_trace_mask", "initial_configuration", "ruok"}
    | {"last_snapshot", "system_properties", "zabstate"}
)
_BY_LETTERS = {
    "conf": "configuration",
    "config": "configuration",
    "cons": "connections",
    "crst": "connection_stat_reset",
    "env": "environment",
    "envi": "environment",
    "gtmk": "get_trace_mask",
    "icfg": "initial_configuration",
    "isro": "is_read_only",
    "lead": "leader",
    "lsnp": "last_snapshot",
    "mntr": "monitor",
    "obsr": "observers",
    "orst": "observer_connection_stat_reset",
    "srst": "stat_reset",
    "srvr": "server_stats",
    "stat": "stats",
    "sysp": "system_properties",
    "wchc": "watches",
    "wchp": "watches_by_path",
    "wchs": "watch_summary",
}
assert set(_BY_LETTERS.values()) <= set(_COMMANDS)
assert set(_COMMANDS) >= _NEED_NO_LEADER
