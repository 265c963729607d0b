"""Server information for four-letter words (``protocol/four_letter.py``) and ``/commands``.

Mode, version, settings, members and statistics use ZooKeeper's names; values that ZooKeeper lacks
are named ``quorate_*``. Monitoring agents poll this every few seconds, so its cost does not grow
with the number of clients.
"""

import getpass
import os
import platform
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from quorate import __version__
from quorate.compiling.sources import is_compiled
from quorate.node.admin.explanations import describe_archive, missing_links, reasons, warnings
from quorate.node.admin.measures import Histogram, Measures
from quorate.node.admin.process_usage import count_descriptors
from quorate.node.clock import Clock
from quorate.node.settings.node_settings import NodeSettings
from quorate.protocol.four_letter import Figure, ServerInfo
from quorate.service.read_only_mode import READ_ONLY_MODE

_LOG_PREFIX = "wal-"


def make_server_info(
    settings: NodeSettings,
    progress: Callable[[], dict[str, Any]],
    clock: Clock,
    measures: Measures,
    cluster_id: str = "",
) -> Callable[[], ServerInfo]:
    """Return a function that builds the node's current ``ServerInfo``.

    Args:
        settings: for ``conf``.
        progress: the cheap part of the server's status.
        clock: for the uptime, which starts now.
        measures: the process's timings.
        cluster_id: in hex.
    """
    started_ms = clock.now_ms()
    configuration = _configuration(settings)
    environment = _environment()
    if settings.groups:
        environment["quorate.group"] = str(settings.group)

    def describe() -> ServerInfo:
        status = progress()
        others = set(status["voters"]) - {settings.node_id}
        synced = [
            member
            for member in status["members"]
            if member["node_id"] in others
            and member["active"]
            and member["match_index"] >= status["commit_index"]
        ]
        now_ms = clock.now_ms()
        return ServerInfo(
            mode=status["mode"] if status["serving"] or status["mode"] == READ_ONLY_MODE else "",
            node_id=settings.node_id,
            version=__version__,
            uptime_ms=now_ms - started_ms,
            peers=len(others),
            peers_synced=len(synced),
            clock_offset_ms=clock.wall_ms() - now_ms,
            configuration=configuration,
            members=_members(status),
            environment=environment | _state(status, cluster_id),
            figures=_figures(status, measures),
            directory_bytes=lambda: _directory_bytes(settings.data),
        )

    return describe


def _state(status: dict[str, Any], cluster_id: str) -> dict[str, str]:
    """State for ``envi``, which ``quorate status`` uses because it works without a leader.

    Anyone may ask for it, so it has no paths of objects, and no reasons, which contain them.
    """
    state = {
        "quorate.cluster.id": cluster_id,
        "quorate.role": str(status["role"]),
        "quorate.disk.full": str(int(status["disk_full"])),
    }
    if status["tolerates"] is not None:
        state["quorate.leader"] = str(status["leader"])
        state["quorate.voters"] = str(len(status["voters"]))
        state["quorate.tolerates"] = str(status["tolerates"])
        state["quorate.tolerates.whole"] = str(status["failures_tolerated_when_whole"])
    if not status["leader"]:
        state["quorate.leaderless.id"] = str(status["node_id"])
        state["quorate.voter.ids"] = ",".join(map(str, status["voters"]))
        state["quorate.outgoing.ids"] = ",".join(map(str, status["outgoing"]))
    if "group" in status:
        state["quorate.groups"] = ";".join(status["group"]["servers"])
        if status["group"]["founded"]:
            state["quorate.groups.map"] = str(status["group"]["map_version"])
            state["quorate.groups.last"] = str(status["group"]["last_group"])
            state["quorate.groups.numbers"] = ",".join(map(str, status["group"]["groups"]))
        if policy_version := status["group"].get("policy_version"):
            state["quorate.groups.policy"] = str(policy_version)
        if ballot := status["group"]["ballot"]:
            state["quorate.groups.ballot"] = str(ballot)
        if ballot or (
            status["serving"]
            and status["group"]["founded"]
            and not status["group"]["awaits_others"]
        ):
            state["quorate.groups.namespace"] = status["group"]["namespace"]
        is_pledged = status["group"]["awaits_others"] and status["group"]["map_version"] >= 0
        if (status["group"]["why_not_serving"] or is_pledged) and status["leader"]:
            state["quorate.group.refused"] = "1"
    if "log_archive" in status:
        state["quorate.log.archive"] = describe_archive(status["log_archive"])
    if notes := _notes(status):
        state["quorate.notes"] = "\t".join(" ".join(note.split()) for note in notes)
    if waiting := [each["name"] for each in status["objects"] if each["waiting"]]:
        state["quorate.classes.waiting"] = ",".join(waiting)
    if status["objects_frozen"]:
        state["quorate.objects.frozen"] = str(len(status["objects_frozen"]))
    return state


def _notes(status: dict[str, Any]) -> list[str]:
    """Why fewer failures are tolerated than could be, or without a verdict who is missing."""
    notes = missing_links(status) if status["tolerates"] is None else reasons(status)
    return [*notes, *warnings(status)]


def _figures(status: dict[str, Any], measures: Measures) -> dict[str, Figure]:
    descriptors, descriptors_max = count_descriptors()
    figures: dict[str, Figure] = {
        "quorum_size": len(status["voters"]),
        "open_file_descriptor_count": descriptors or 0,
        "max_file_descriptor_count": descriptors_max,
        **_times("fsynctime", measures.disk_write),
        **_times("snapshottime", measures.snapshot_write),
        "fsync_threshold_exceed_count": measures.disk_stalls,
        "cnt_election_time": status["leader_changes"],
        "quorate_node_id": status["node_id"],
        "quorate_leader": status["leader"],
        "quorate_epoch": status["epoch"],
        "quorate_voters": len(status["voters"]),
        "quorate_disk_full": int(status["disk_full"]),
        "quorate_commit_index": status["commit_index"],
        "quorate_applied_index": status["applied_index"],
    }
    if status["tolerates"] is not None:
        figures["quorate_failures_tolerated"] = status["tolerates"]
    return figures


def _times(name: str, histogram: Histogram) -> dict[str, Figure]:
    """A time as ZooKeeper shows one: in whole milliseconds, since the start."""
    count = histogram.count
    return {
        f"avg_{name}": round(histogram.total * 1000 / max(count, 1), 4),
        f"max_{name}": round(histogram.maximum * 1000),
        f"cnt_{name}": count,
        f"sum_{name}": round(histogram.total * 1000),
    }


def _members(status: dict[str, Any]) -> tuple[str, ...]:
    voters = set(status["voters"])
    return tuple(
        f"server.{node}={address}:{'participant' if int(node) in voters else 'observer'}"
        for node, address in status["addresses"].items()
    )


def _directory_bytes(data: Path) -> tuple[int, int]:
    """Sizes of snapshots and of the log, as they are on disk."""
    log = others = 0
    for file in data.iterdir():
        with suppress(OSError):  # it was removed meanwhile
            if file.name.startswith(_LOG_PREFIX):
                log += file.stat().st_size
            else:
                others += file.stat().st_size
    return others, log


def _configuration(settings: NodeSettings) -> dict[str, str]:
    ports: dict[str, str] = {}
    for name, addresses in (
        ("clientPort", settings.listen),
        ("secureClientPort", settings.tls.client_tls_listen),
    ):
        for address in addresses[:1]:  # ZooKeeper has one
            ports |= {name: str(address.port), f"{name}Address": address.host}
    return {
        **ports,
        "dataDir": str(settings.data),
        "dataLogDir": str(settings.data),
        "tickTime": str(settings.tick_ms),
        "maxClientCnxns": str(settings.limits.connections_per_address_max),
        "minSessionTimeout": str(settings.limits.session_timeout_min_ms),
        "maxSessionTimeout": str(settings.limits.session_timeout_max_ms),
    }


def _environment() -> dict[str, str]:
    return {
        "host.name": platform.node(),
        "python.version": platform.python_version(),
        "python.implementation": platform.python_implementation(),
        "os.name": platform.system(),
        "os.arch": platform.machine(),
        "os.version": platform.release(),
        "user.name": _user_name(),
        "user.dir": os.getcwd(),  # noqa: PTH109 - only displayed
        "quorate.compiled": str(int(is_compiled())),
        # ``run_loop`` has imported it if it could, and then runs on it.
        "quorate.uvloop": str(int(sys.modules.get("uvloop") is not None)),
    }


def _user_name() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a uid without a name, as in containers
        return str(os.getuid())
