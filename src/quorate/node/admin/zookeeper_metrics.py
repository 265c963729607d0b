"""``/metrics/zookeeper``: Prometheus metrics under ZooKeeper's names, for existing dashboards.

This is a separate endpoint because the names have no prefix: in ``/metrics`` they would duplicate
every value and add generic names such as ``uptime``.

Times are in milliseconds and counters need not end in ``_total``, so this reformats ``mntr``
instead of using ``Metric``.
"""

from quorate.node.admin.measures import Measures
from quorate.protocol.four_letter import View, monitor

_SUMMARIES = ("fsynctime", "snapshottime", "election_time")
_COUNTERS = frozenset(
    {"packets_received", "packets_sent", "bytes_received_count", "response_bytes"}
    | {"connection_rejected", "stale_sessions_expired", "fsync_threshold_exceed_count"}
)


def render_for_zookeeper(view: View, measures: Measures) -> str:
    """Render the metrics; a node that is not serving omits the service statistics."""
    info = view.info()
    figures = monitor(info, view.statistics()) if info.mode else info.figures
    lines: list[str] = []
    for name, value in figures.items():
        if isinstance(value, str) or name.startswith("quorate_") or name.endswith(_SUMMARIES):
            continue
        kind = "counter" if name in _COUNTERS else "gauge"
        lines += (f"# TYPE {name} {kind}", f"{name} {float(value)!r}")
    for name, histogram in (
        ("fsynctime", measures.disk_write),
        ("snapshottime", measures.snapshot_write),
    ):
        lines += (
            f"# TYPE {name} summary",
            f"{name}_count {histogram.count}",
            f"{name}_sum {histogram.total * 1000!r}",
        )
    elections = info.figures.get("cnt_election_time", 0)
    lines += ("# TYPE election_time summary", f"election_time_count {elections}")
    return "\n".join(lines) + "\n"
