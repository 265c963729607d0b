"""The catalogue of Prometheus metrics: name, type, help text and source of each.

Values are read at scrape time from the server's status, the store, ``Measures`` and the operating
system. Counters start at 0 with the process.

After adding a metric, run ``python tools/metrics_page.py`` to regenerate docs/reference/metrics.md,
and consider a panel or an alert in ``deploy/``.
"""

import platform
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from quorate import __version__
from quorate.compiling.build_info import commit
from quorate.compiling.sources import is_compiled
from quorate.node.admin.measures import Histogram, Measures
from quorate.node.admin.process_usage import ProcessUsage
from quorate.node.disk.latency_watch import DiskWatch
from quorate.prometheus import Metric, Samples
from quorate.protocol.access import Allowance
from quorate.replication import health
from quorate.replication.tolerance import CHANGE, CONDITIONS, LINK, QUORUM
from quorate.storage.store import StoreStatistics

ROLES = ("leader", "follower", "candidate", "learner", "witness", "repairing")


@dataclass(frozen=True, slots=True)
class MetricSources:
    """Everything that metrics are read from.

    Attributes:
        status: the node's status page.
        store: what the data directory counts.
        measures: the process's timings.
        disk: whether the disk hangs now.
        process: what the operating system knows.
        peers: ids of the other members that this node dials.
        lines_left_out: suppressed log lines.
        backup_seconds: Unix time of the last fresh backup from this process; 0: none.
        dns_queries: counts by result.
        is_started_under_repair: its directory was damaged or reverted at the start.
        quotas, usage: the limits of the access policy, and this group's use of them.
        shows_paths: labels may name znodes.
    """

    status: dict[str, Any]
    store: StoreStatistics
    measures: Measures
    disk: DiskWatch
    process: ProcessUsage
    peers: tuple[int, ...]
    lines_left_out: int
    backup_seconds: int = 0
    dns_queries: dict[str, int] = field(default_factory=dict)
    is_started_under_repair: bool = False
    quotas: dict[bytes, Allowance] = field(default_factory=dict)
    usage: dict[bytes, Allowance] = field(default_factory=dict)
    shows_paths: bool = False


def _status(key: str) -> Callable[[MetricSources], Any]:
    return lambda sources: sources.status[key]


def _group(key: str) -> Callable[[MetricSources], Any]:
    return lambda sources: sources.status.get("group", {}).get(key)


def _archive(key: str, convert: Callable[[Any], Any] = int) -> Callable[[MetricSources], Any]:
    def read(sources: MetricSources) -> Any:
        value = sources.status.get("log_archive", {}).get(key)
        return None if value is None else convert(value)

    return read


def _by_path(sources: MetricSources, amounts: dict[bytes, Allowance], what: str) -> Samples:
    shown = amounts.items() if sources.shows_paths else ()
    return [((path.decode(),), n) for path, it in shown if (n := getattr(it, what)) >= 0]


def _fullest_quota(sources: MetricSources) -> float:
    ratios = [
        used / max(1, limit)
        for path, limits in sources.quotas.items()
        for used, limit in zip(sources.usage[path], limits, strict=True)
        if limit >= 0
    ]
    return round(max(ratios, default=0), 2)  # more digits would show single writes to anybody


def _open_transactions(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], Any]]:
    yield ("prepared",), _group("transactions_prepared")(sources)
    yield ("committed",), _group("transactions_unforgotten")(sources)


def _oldest_transaction(sources: MetricSources) -> float | None:
    age_ms = _group("oldest_transaction_ms")(sources)
    return None if age_ms is None else age_ms / 1000


def _by_member(key: str) -> Callable[[MetricSources], Samples]:
    return lambda p: [((str(member["node_id"]),), member[key]) for member in p.status["members"]]


def _by_reason(key: str) -> Callable[[MetricSources], Samples]:
    return lambda p: [((reason,), count) for reason, count in p.status[key].items()]


def _weaknesses(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], int]]:
    counts = Counter(weakness["kind"] for weakness in sources.status["weaknesses"])
    for kind in dict.fromkeys((*CONDITIONS, LINK, CHANGE, QUORUM, *counts)):
        yield (kind,), counts[kind]


def _unhealthy(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], int]]:
    status = sources.status
    own = [each["kind"] for each in status["unhealthy"] if each["node_id"] == status["node_id"]]
    for kind in health.CONDITIONS:
        yield (kind,), int(kind in own)


def _certificates(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], float]]:
    for use, seconds in sources.status["tls"]["certificates_not_after_seconds"].items():
        yield (use,), seconds


def _roles(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], int]]:
    role = sources.status["role"]
    for name in ROLES if role in ROLES else (*ROLES, role):
        yield (name,), int(name == role)


def _role_changes(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], int]]:
    for change in sources.status["role_changes"]:
        yield (change["role"], change["cause"]), change["count"]


def _stages(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], Histogram]]:
    for name, histogram in sources.measures.stages.by_name().items():
        yield (name,), histogram


def _links(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], int]]:
    for peer in sources.peers:
        yield (str(peer),), int(peer in sources.status["linked"])


def _clocks(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], float]]:
    for node, error_ms in sources.status["clock_errors_ms"].items():
        yield (node,), error_ms / 1000


def _build(sources: MetricSources) -> Iterator[tuple[tuple[str, ...], int]]:
    compiled = "yes" if is_compiled() else "no"
    engine = sources.status["engine"]
    yield (__version__, platform.python_version(), engine, commit(), compiled), 1


_LEADERSHIP = (
    Metric("quorate_build_info", "gauge",
           "Build information; always 1. commit is empty if unknown.", _build,
           ("version", "python", "engine", "commit", "compiled")),
    Metric("quorate_serving", "gauge", "1 if this node serves clients.", _status("serving")),
    Metric("quorate_unhealthy", "gauge",
           "1 for the reason why this node is not healthy, if any; see "
           "docs/operations/monitoring.md.",
           _unhealthy, ("kind",)),
    Metric("quorate_role", "gauge", "1 for this node's current role.", _roles, ("role",)),
    Metric("quorate_leader_id", "gauge", "Id of the known leader; 0 if none.",
           _status("leader")),
    Metric("quorate_epoch", "gauge", "Current epoch (Raft term).", _status("epoch")),
    Metric("quorate_leader_changes_total", "counter",
           "Leader changes seen, including the first leader.",
           _status("leader_changes")),
    Metric("quorate_role_changes_total", "counter",
           "Transitions to candidate, leader or follower, by cause.",
           _role_changes, ("role", "cause")),
    Metric("quorate_read_leases_total", "counter",
           "Read leases that this node has obtained or renewed.", _status("read_leases")),
    Metric("quorate_read_leases_refused_total", "counter",
           "Read leases that this node has refused as the leader; those reads take a round trip.",
           _status("read_leases_refused")),
    Metric("quorate_commits_delayed_total", "counter",
           "Entries that a majority had, and that waited 10 ms or more for a follower with a read "
           "lease.",
           _status("commits_delayed")),
    Metric("quorate_writes_delayed_by_caches_total", "counter",
           "Writes that have waited for a cache to drop its copy.",
           _status("writes_delayed_by_caches")),
    Metric("quorate_voters", "gauge", "Voting members.", lambda p: len(p.status["voters"])),
    Metric("quorate_failures_tolerated", "gauge",
           "Further failures after which writes go on, as the leader says; absent without one.",
           _status("tolerates")),
    Metric("quorate_weaknesses", "gauge",
           "Reasons why fewer failures are tolerated, by kind; see docs/reference/endpoints.md.",
           _weaknesses, ("kind",)),
    Metric("quorate_failures_tolerated_when_whole", "gauge",
           "Failures that the cluster can survive with all members healthy.",
           _status("failures_tolerated_when_whole")),
    Metric("quorate_member_active", "gauge",
           "1 if the member responded within an election timeout; leader only.",
           _by_member("active"), ("member",)),
    Metric("quorate_member_lag_entries", "gauge",
           "Log entries that the member has not stored; leader only.",
           _by_member("lag_entries"), ("member",)),
    Metric("quorate_member_match_index", "gauge",
           "Highest log index that the member has stored; leader only.",
           _by_member("match_index"), ("member",)),
    Metric("quorate_clock_error_seconds", "gauge",
           "How far a node's clock is ahead of the cluster's date. The leader reports all nodes, "
           "a follower itself.", _clocks, ("member",)),
    Metric("quorate_feature_level", "gauge",
           "Cluster feature level, which every member must support.", _status("feature_level")),
    Metric("quorate_objects_frozen", "gauge",
           "Replicated objects whose copies differ without a majority; counted up to 20.",
           lambda sources: len(sources.status["objects_frozen"])),
    Metric("quorate_peer_linked", "gauge", "1 if the link to the peer is established.", _links,
           ("peer",)),
    Metric("quorate_links_outliving_certificates", "gauge",
           "Ends of links in the cluster that are up, but whose certificates would now be refused.",
           lambda sources: len(sources.status["links_outliving_certificates"])),
)  # fmt: skip

_THE_LOG = (
    Metric("quorate_commit_index", "gauge", "Highest log index known to be committed.",
           _status("commit_index")),
    Metric("quorate_applied_index", "gauge", "Highest log index applied on this node.",
           _status("applied_index")),
    Metric("quorate_behind_entries", "gauge",
           "Entries that the leader has committed and this node has not applied.",
           _status("behind_entries")),
    Metric("quorate_durable_index", "gauge", "Highest log index on this node's disk.",
           _status("durable_index")),
    Metric("quorate_last_index", "gauge", "Last index in this node's log.",
           _status("last_index")),
    Metric("quorate_first_index", "gauge", "First index in this node's log.",
           _status("first_index")),
    Metric("quorate_digest_agreed_index", "gauge",
           "Highest index at which a majority had this node's state digest.",
           _status("digest_agreed_index")),
    Metric("quorate_batches_submitted_total", "counter", "Write batches submitted by this node.",
           _status("batches_submitted")),
    Metric("quorate_batches_applied_total", "counter", "Write batches applied, from all nodes.",
           _status("batches_applied")),
    Metric("quorate_batches_repeated_total", "counter",
           "Duplicate batches in the log that were skipped.",
           _status("batches_repeated")),
    Metric("quorate_batches_dropped_total", "counter",
           "Forwarded batches that this leader dropped; their senders retry.",
           _status("batches_dropped")),
    Metric("quorate_batches_pending", "gauge", "Batches submitted here and not yet applied.",
           _status("batches_pending")),
    Metric("quorate_pending_bytes", "gauge", "Size of the pending batches.",
           _status("pending_bytes")),
    Metric("quorate_applied_bytes_total", "counter", "Payload bytes of applied entries.",
           _status("bytes_applied")),
    Metric("quorate_commit_duration_seconds", "histogram",
           "Time from submitting a batch to applying it on this node.",
           lambda p: p.measures.commit),
    Metric("quorate_write_stage_seconds", "histogram",
           "Write latency by stage; see docs/reference/metrics.md.", _stages, ("stage",)),
    Metric("quorate_ignored_events_total", "counter",
           "Messages and events without effect, by reason; most reasons are harmless.",
           _by_reason("ignored"), ("reason",)),
)  # fmt: skip

_CLIENTS = (
    Metric("quorate_connections", "gauge", "Open client connections.", _status("connections")),
    Metric("quorate_connections_refused_total", "counter", "Connections refused at a limit.",
           _status("connections_refused")),
    Metric("quorate_connections_closed_total", "counter", "Closed connections, by reason.",
           _by_reason("connections_closed"), ("reason",)),
    Metric("quorate_protocol_errors_total", "counter", "Client protocol violations.",
           _status("protocol_errors")),
    Metric("quorate_sessions", "gauge", "Sessions in the cluster.", _status("sessions")),
    Metric("quorate_sessions_expired_total", "counter",
           "Expired sessions, cluster-wide.", _status("expired")),
    Metric("quorate_znodes", "gauge", "Znodes in the tree.", _status("znodes")),
    Metric("quorate_data_bytes", "gauge",
           "Memory that znodes and objects are counted with, for data_max.",
           _status("data_used_bytes")),
    Metric("quorate_data_max_bytes", "gauge",
           "The smallest data_max of all members; absent if none has a cap.",
           lambda p: p.status["data_max_bytes"] or None),
    Metric("quorate_writes_over_data_max_total", "counter",
           "Writes of this node's clients refused because of data_max.",
           _status("writes_over_data_max")),
    Metric("quorate_quota_fullest_ratio", "gauge",
           "Usage of the fullest quota of the access policy, as a part of its limit.",
           _fullest_quota),
    Metric("quorate_quota_bytes", "gauge",
           "Bytes counted for a quota of the access policy; not public once grants count.",
           lambda p: _by_path(p, p.usage, "size_bytes"), ("path",)),
    Metric("quorate_quota_max_bytes", "gauge",
           "That quota's limit on bytes; not public once grants count.",
           lambda p: _by_path(p, p.quotas, "size_bytes"), ("path",)),
    Metric("quorate_quota_znodes", "gauge",
           "Znodes counted for a quota of the access policy; not public once grants count.",
           lambda p: _by_path(p, p.usage, "znodes"), ("path",)),
    Metric("quorate_quota_max_znodes", "gauge",
           "That quota's limit on znodes; not public once grants count.",
           lambda p: _by_path(p, p.quotas, "znodes"), ("path",)),
    Metric("quorate_cuts_total", "counter",
           "Cuts for clients' snapshots that this node has applied.",
           _status("cuts")),
    Metric("quorate_views_bytes", "gauge",
           "Memory for the old znodes that clients' snapshots may read.",
           _status("views_bytes")),
    Metric("quorate_views_evicted_total", "counter",
           "Views that were dropped early, because all together took too much memory.",
           _status("views_evicted")),
    Metric("quorate_commit_wait_seconds_total", "counter",
           "Time for which this node has withheld its output after cuts.",
           lambda p: p.status["commit_wait_ms"] / 1000),
    Metric("quorate_ephemeral_znodes", "gauge", "Ephemeral znodes in the tree.",
           _status("ephemerals")),
    Metric("quorate_watches", "gauge", "Watches of this node's clients.", _status("watches")),
    Metric("quorate_requests_total", "counter", "Client requests answered by this node.",
           _status("packets_received")),
    Metric("quorate_client_received_bytes_total", "counter", "Bytes received from clients.",
           _status("bytes_received")),
    Metric("quorate_client_sent_bytes_total", "counter", "Bytes sent to clients.",
           _status("bytes_sent")),
    Metric("quorate_outstanding_request_bytes", "gauge",
           "Size of this node's outstanding client requests.",
           _status("outstanding_bytes")),
    Metric("quorate_dns_queries_total", "counter",
           "DNS queries by response code, or truncated, limited, ignored, error; absent without "
           "--dns-listen.",
           lambda p: [((result,), count) for result, count in p.dns_queries.items()], ("result",)),
)  # fmt: skip

_DISK = (
    Metric("quorate_disk_write_duration_seconds", "histogram",
           "Duration of one WAL write and fsync.",
           lambda p: p.measures.disk_write),
    Metric("quorate_disk_stalls_total", "counter", "Writes that took longer than slow_disk.",
           lambda p: p.measures.disk_stalls),
    Metric("quorate_started_under_repair", "gauge",
           "1 if this process started with a damaged or reverted data directory.",
           lambda p: p.is_started_under_repair),
    Metric("quorate_disk_stalled", "gauge", "1 while a write takes longer than slow_disk.",
           lambda p: p.disk.is_stalled),
    Metric("quorate_disk_busy_seconds", "gauge", "Age of the WAL write in progress.",
           lambda p: p.disk.busy_seconds),
    Metric("quorate_disk_full", "gauge",
           "1 while writes are refused because free space fell below disk_reserve.",
           _status("disk_full")),
    Metric("quorate_writes_refused_total", "counter",
           "Writes of this node's clients refused because its disk is full.",
           _status("writes_refused")),
    Metric("quorate_disk_free_bytes", "gauge", "Free space on the data file system.",
           lambda p: p.process.disk_free_bytes),
    Metric("quorate_disk_size_bytes", "gauge", "Size of the data file system.",
           lambda p: p.process.disk_size_bytes),
    Metric("quorate_wal_syncs_total", "counter", "WAL fsyncs.", lambda p: p.store.fsyncs),
    Metric("quorate_wal_written_bytes_total", "counter",
           "Bytes written to the WAL, headers and preallocation included.",
           lambda p: p.store.bytes_written),
    Metric("quorate_wal_segments", "gauge", "WAL segments that hold entries.",
           lambda p: p.store.segments),
    Metric("quorate_log_archive_bytes", "gauge", "Size of the log archive; absent without one.",
           _archive("bytes")),
    Metric("quorate_log_archive_oldest_index", "gauge",
           "Index from which the log archive and the log have no gap.", _archive("oldest_index")),
    Metric("quorate_log_archive_oldest_timestamp_seconds", "gauge",
           "Date from which the log archive and the log have no gap.",
           _archive("oldest_date_ms", lambda ms: ms // 1000)),
    Metric("quorate_log_archive_failing", "gauge",
           "1 while the log archive cannot take or drop segments.", _archive("problem", bool)),
    Metric("quorate_snapshot_index", "gauge", "Index of the newest snapshot here; 0: none.",
           lambda p: p.store.snapshot_index),
    Metric("quorate_snapshot_bytes", "gauge",
           "Uncompressed size of the last snapshot taken or loaded.",
           _status("snapshot_last_bytes")),
    Metric("quorate_snapshot_running", "gauge", "1 while a snapshot is being written.",
           _status("snapshot_running")),
    Metric("quorate_snapshot_write_duration_seconds", "histogram",
           "Time to write a snapshot in the background.", lambda p: p.measures.snapshot_write),
    Metric("quorate_snapshot_load_duration_seconds", "histogram",
           "Time to load a snapshot from the leader; clients wait meanwhile.",
           lambda p: p.measures.snapshot_load),
    Metric("quorate_snapshots_taken_total", "counter", "Snapshots taken here.",
           _status("snapshots_saved")),
    Metric("quorate_snapshots_given_up_total", "counter",
           "Snapshots abandoned for lack of disk space; they are retried.",
           lambda p: p.measures.snapshots_given_up),
    Metric("quorate_snapshots_installed_total", "counter",
           "Snapshots received from a leader and installed.",
           _status("snapshots_installed")),
    Metric("quorate_backup_timestamp_seconds", "gauge",
           "When the last fresh backup was saved from this node; 0: none since it started.",
           lambda p: p.backup_seconds),
    Metric("quorate_log_since_snapshot_bytes", "gauge", "Log growth since the last snapshot.",
           _status("log_bytes_since_snapshot")),
    Metric("quorate_snapshot_threshold_bytes", "gauge", "Log growth that triggers a snapshot.",
           _status("snapshot_threshold_bytes")),
)  # fmt: skip

_GROUPS = (
    Metric("quorate_group", "gauge", "The number of this node's group.", _group("number")),
    Metric("quorate_shard_map_version", "gauge",
           "Changes by spread and place; equal in all groups unless one is under way.",
           _group("map_version")),
    Metric("quorate_transactions_open", "gauge",
           "Transactions across groups: prepared here, or committed here and not yet known to be "
           "applied everywhere.", _open_transactions, ("state",)),
    Metric("quorate_transaction_oldest_seconds", "gauge",
           "Age of the oldest open transaction; 0: none.", _oldest_transaction),
    Metric("quorate_transaction_conflicts_total", "counter",
           "Steps of transactions that were refused because a path was locked.",
           _group("conflicts")),
    Metric("quorate_locked_paths", "gauge", "Paths that prepared transactions lock.",
           _group("locked_paths")),
    Metric("quorate_parked_sessions", "gauge", "Sessions whose writes wait for a locked path.",
           _group("parked_sessions")),
    Metric("quorate_parked_bytes", "gauge", "Size of these writes.", _group("parked_bytes")),
    Metric("quorate_reads_waiting", "gauge", "Reads that wait for a locked path on this node.",
           _group("waiting_reads")),
)  # fmt: skip

_PROCESS = (
    Metric("quorate_loop_delay_seconds", "histogram",
           "Event loop lag, measured at each tick.", lambda p: p.measures.loop_delay),
    Metric("quorate_gc_pause_seconds", "histogram", "Garbage collection pauses.",
           lambda p: p.measures.gc_pause),
    Metric("quorate_turns_total", "counter", "Driver turns; stops rising if the node hangs.",
           lambda p: p.measures.turns),
    Metric("quorate_log_lines_left_out_total", "counter",
           "Log lines dropped by rate limiting or because the output was blocked.",
           lambda p: p.lines_left_out),
    Metric("quorate_certificate_not_after_seconds", "gauge",
           "Expiry of this node's certificate, in Unix time; absent without TLS.",
           _certificates, ("use",)),
    Metric("process_cpu_seconds_total", "counter", "CPU time, user and system.",
           lambda p: p.process.cpu_seconds),
    Metric("process_resident_memory_bytes", "gauge", "Resident memory.",
           lambda p: p.process.resident_bytes),
    Metric("process_open_fds", "gauge", "Open file descriptors.",
           lambda p: p.process.open_descriptors),
    Metric("process_max_fds", "gauge", "Limit on open file descriptors.",
           lambda p: p.process.descriptors_max),
    Metric("process_start_time_seconds", "gauge", "Process start, in Unix time.",
           lambda p: p.process.started_seconds),
)  # fmt: skip


def _per_group(key: str) -> Callable[[dict[str, Any]], Samples]:
    return lambda p: [((str(each["group"]),), each[key]) for each in p["groups"] if p["is_current"]]


MACHINE_METRICS = (
    Metric("quorate_machine_ready", "gauge",
           "1 if this machine reaches group 1, and all its nodes serve.",
           lambda p: not p["why_not_ready"]),
    Metric("quorate_machine_coordinates", "gauge", "1 if this machine is the coordinator.",
           lambda p: p["is_current"] and p["coordinator"] == p["machine"]),
    Metric("quorate_machine_node_restarts_total", "counter",
           "How often a node of this machine has ended unasked.",
           lambda p: {(str(each["group"]),): each["restarts"] for each in p["nodes"]}.items(),
           ("group",)),
    Metric("quorate_group_replicas_up", "gauge",
           "Voters that answer; absent while group 1 is not reached.",
           _per_group("up"), ("group",)),
    Metric("quorate_group_replicas_wanted", "gauge", "Voters that a group is to have.",
           _per_group("wanted"), ("group",)),
)  # fmt: skip
"""Read from the status of a machine, which exports no others."""

SECTIONS: dict[str, tuple[Metric, ...]] = {
    "Leadership and members": _LEADERSHIP,
    "The log": _THE_LOG,
    "Clients and the tree": _CLIENTS,
    "Disk and snapshots": _DISK,
    "Groups (absent on a single cluster)": _GROUPS,
    "The process": _PROCESS,
}
METRICS: tuple[Metric, ...] = tuple(metric for part in SECTIONS.values() for metric in part)

assert len({metric.name for metric in METRICS}) == len(METRICS)
