#!/usr/bin/env python3
"""Generates the Grafana dashboard, quorate.json.

    python deploy/grafana/dashboard.py > deploy/grafana/quorate.json

Edit the panels here, not in the JSON. A test compares the file
with what this prints, and every metric's name with what nodes export.
"""

import json
from typing import Any

NODE = 'cluster=~"$cluster",instance=~"$instance"'
CLUSTER = 'cluster=~"$cluster"'
LAST_BACKUP = f"max_over_time(quorate_backup_timestamp_seconds{{{CLUSTER}}}[7d])"
Panel = dict[str, Any]


def stat(title: str, expression: str, thresholds: list[tuple[str, float | None]]) -> Panel:
    """One large number; colours begin at their thresholds."""
    steps = [{"color": colour, "value": value} for colour, value in thresholds]
    return {
        "type": "stat",
        "title": title,
        "targets": [{"expr": expression, "instant": True, "refId": "A"}],
        "fieldConfig": {
            "defaults": {
                "thresholds": {"mode": "absolute", "steps": steps},
                "noValue": "none",
                "decimals": 0,
            }
        },
        "options": {"colorMode": "background", "graphMode": "none"},
        "width": 4,
        "height": 4,
    }


def graph(title: str, unit: str, *lines: tuple[str, str], description: str = "") -> Panel:
    """Lines over time: (legend, expression)."""
    return {
        "type": "timeseries",
        "title": title,
        "description": description,
        "targets": [
            {"expr": expression, "legendFormat": legend, "refId": chr(ord("A") + number)}
            for number, (legend, expression) in enumerate(lines)
        ],
        "fieldConfig": {
            "defaults": {"unit": unit, "min": 0, "custom": {"fillOpacity": 5, "lineWidth": 1}}
        },
        "options": {"legend": {"displayMode": "list"}, "tooltip": {"mode": "multi"}},
        "width": 8,
        "height": 7,
    }


def rate(metric: str, by: str = "instance", where: str = NODE) -> str:
    """Per second, summed by a label."""
    return f"sum by ({by}) (rate({metric}{{{where}}}[$__rate_interval]))"


def quantile(share: float, metric: str) -> str:
    """A quantile of a histogram, per node."""
    return (
        f"histogram_quantile({share}, sum by (le, instance) "
        f"(rate({metric}_bucket{{{NODE}}}[$__rate_interval])))"
    )


def latency(title: str, metric: str, description: str = "") -> Panel:
    """Median and 99th percentile of a histogram."""
    return graph(
        title,
        "s",
        ("{{instance}} p50", quantile(0.5, metric)),
        ("{{instance}} p99", quantile(0.99, metric)),
        description=description,
    )


def gauge(title: str, unit: str, metric: str, description: str = "") -> Panel:
    """One gauge, per node."""
    return graph(title, unit, ("{{instance}}", f"{metric}{{{NODE}}}"), description=description)


SECTIONS: list[tuple[str, list[Panel]]] = [
    (
        "Health",
        [
            stat(
                "Serving nodes",
                f"sum(quorate_serving{{{CLUSTER}}})",
                [("red", None), ("green", 1)],
            ),
            stat(
                "More failures tolerated",
                f"min(quorate_failures_tolerated{{{CLUSTER}}})",
                [("red", None), ("green", 1)],
            ),
            stat("Leader", f"max(quorate_leader_id{{{CLUSTER}}})", [("red", None), ("blue", 1)]),
            stat(
                "Leader changes, 1 h",
                f"max(increase(quorate_leader_changes_total{{{CLUSTER}}}[1h]))",
                [("green", None), ("orange", 2), ("red", 5)],
            ),
            stat(
                "Lagging members",
                f"count(quorate_member_lag_entries{{{CLUSTER}}} > 1000) or vector(0)",
                [("green", None), ("red", 1)],
            ),
            stat(
                "Disk stalls, 1 h",
                f"sum(increase(quorate_disk_stalls_total{{{CLUSTER}}}[1h]))",
                [("green", None), ("orange", 1), ("red", 10)],
            ),
        ],
    ),
    (
        "Traffic",
        [
            graph("Requests answered", "reqps", ("{{instance}}", rate("quorate_requests_total"))),
            latency(
                "Commit latency",
                "quorate_commit_duration_seconds",
                "From submitting a batch to applying it: disk, network and queueing.",
            ),
            latency(
                "WAL write and fsync latency",
                "quorate_disk_write_duration_seconds",
                "High commit latency with a fast disk points to a lack of CPU.",
            ),
            graph(
                "Bytes from and to clients",
                "Bps",
                ("{{instance}} in", rate("quorate_client_received_bytes_total")),
                ("{{instance}} out", rate("quorate_client_sent_bytes_total")),
            ),
            graph(
                "Batches",
                "ops",
                ("{{instance}} submitted", rate("quorate_batches_submitted_total")),
                ("{{instance}} applied", rate("quorate_batches_applied_total")),
            ),
            graph(
                "Log",
                "Bps",
                ("{{instance}} written", rate("quorate_wal_written_bytes_total")),
                ("{{instance}} payload applied", rate("quorate_applied_bytes_total")),
            ),
        ],
    ),
    (
        "Leadership",
        [
            graph(
                "Leader, as seen by each node",
                "none",
                ("{{instance}}", f"quorate_leader_id{{{NODE}}}"),
                description="0 means no leader. Lasting disagreement means a network partition.",
            ),
            graph(
                "Weaknesses, by kind",
                "short",
                ("{{kind}}", f"max by (kind) (quorate_weaknesses{{{CLUSTER}}})"),
                description="Why fewer failures are tolerated. quorate cluster status has details.",
            ),
            graph(
                "Role changes, by cause",
                "short",
                (
                    "{{role}}: {{cause}}",
                    f"sum by (role, cause) (increase(quorate_role_changes_total{{{NODE}}}[5m]))",
                ),
            ),
            graph(
                "Replication lag, in entries",
                "short",
                ("node {{member}}", f"max by (member) (quorate_member_lag_entries{{{CLUSTER}}})"),
            ),
            graph(
                "Entries since the last snapshot",
                "short",
                (
                    "{{instance}}",
                    f"quorate_applied_index{{{NODE}}} - quorate_snapshot_index{{{NODE}}}",
                ),
            ),
            gauge("Committed, not applied here", "short", "quorate_behind_entries"),
            graph(
                "Ignored events",
                "ops",
                ("{{reason}}", rate("quorate_ignored_events_total", "reason")),
            ),
        ],
    ),
    (
        "Clients and the tree",
        [
            gauge("Connections", "short", "quorate_connections"),
            graph(
                "Sessions and ephemeral znodes",
                "short",
                ("sessions", f"max(quorate_sessions{{{CLUSTER}}})"),
                ("ephemeral znodes", f"max(quorate_ephemeral_znodes{{{CLUSTER}}})"),
            ),
            graph(
                "Connections closed, by reason",
                "ops",
                ("{{reason}}", rate("quorate_connections_closed_total", "reason")),
            ),
            graph("Znodes", "short", ("znodes", f"max(quorate_znodes{{{CLUSTER}}})")),
            graph(
                "Data and its cap",
                "bytes",
                ("{{cluster}}", f"max by (cluster) (quorate_data_bytes{{{CLUSTER}}})"),
                ("{{cluster}} cap", f"min by (cluster) (quorate_data_max_bytes{{{CLUSTER}}})"),
            ),
            gauge("Watches", "short", "quorate_watches"),
            graph(
                "Refused connections, protocol errors, expired sessions",
                "ops",
                ("refused", rate("quorate_connections_refused_total", "cluster")),
                ("protocol errors", rate("quorate_protocol_errors_total", "cluster")),
                (
                    "sessions expired",
                    f"max(rate(quorate_sessions_expired_total{{{CLUSTER}}}[$__rate_interval]))",
                ),
            ),
        ],
    ),
    (
        "Disk and snapshots",
        [
            graph(
                "Disk stalls",
                "short",
                ("{{instance}}", f"increase(quorate_disk_stalls_total{{{NODE}}}[5m])"),
            ),
            gauge("Free disk space", "bytes", "quorate_disk_free_bytes"),
            graph(
                "Log since the last snapshot",
                "bytes",
                ("{{instance}}", f"quorate_log_since_snapshot_bytes{{{NODE}}}"),
                ("{{instance}} due at", f"quorate_snapshot_threshold_bytes{{{NODE}}}"),
            ),
            graph(
                "Age of the last backup",
                "s",
                ("{{cluster}}", f"time() - (max by (cluster) ({LAST_BACKUP}) > 0)"),
            ),
            gauge("Size of a snapshot", "bytes", "quorate_snapshot_bytes"),
            latency("Snapshot duration", "quorate_snapshot_write_duration_seconds"),
            graph(
                "Snapshots taken and loaded",
                "short",
                ("{{instance}} taken", f"increase(quorate_snapshots_taken_total{{{NODE}}}[1h])"),
                (
                    "{{instance}} loaded",
                    f"increase(quorate_snapshots_installed_total{{{NODE}}}[1h])",
                ),
            ),
        ],
    ),
    (
        "The process",
        [
            graph("CPU", "percentunit", ("{{instance}}", rate("process_cpu_seconds_total"))),
            gauge("Resident memory", "bytes", "process_resident_memory_bytes"),
            gauge("File descriptors", "short", "process_open_fds"),
            latency(
                "Event loop delay",
                "quorate_loop_delay_seconds",
                "Keep it below half the election timeout, or peers may consider this node dead.",
            ),
            latency("Garbage collection", "quorate_gc_pause_seconds"),
            graph(
                "Dropped log lines",
                "ops",
                ("{{instance}}", rate("quorate_log_lines_left_out_total")),
            ),
        ],
    ),
]


def place(sections: list[tuple[str, list[Panel]]]) -> list[Panel]:
    """Give every panel a number and a place on the grid of 24 columns."""
    placed: list[Panel] = []
    y = 0
    for title, panels in sections:
        placed.append({"type": "row", "title": title, "gridPos": {"x": 0, "y": y, "w": 24, "h": 1}})
        y, x, height = y + 1, 0, 0
        for panel in panels:
            width = panel["width"]
            if x + width > 24:
                x, y = 0, y + height
            height = panel["height"]
            grid = {"x": x, "y": y, "w": width, "h": height}
            rest = {key: panel[key] for key in panel if key not in ("width", "height")}
            placed.append(
                rest | {"gridPos": grid, "datasource": {"type": "prometheus", "uid": "${source}"}}
            )
            x += width
        y += height
    return [panel | {"id": number} for number, panel in enumerate(placed, 1)]


def choice(name: str, label: str, query: str) -> dict[str, Any]:
    """A variable of the dashboard, filled from a metric's label."""
    return {
        "name": name,
        "label": label,
        "type": "query",
        "datasource": {"type": "prometheus", "uid": "${source}"},
        "query": query,
        "refresh": 2,
        "includeAll": True,
        "multi": True,
        "allValue": ".*",
        "current": {"text": "All", "value": "$__all"},
    }


def dashboard() -> dict[str, Any]:
    """Everything, as Grafana imports it."""
    return {
        "title": "quorate",
        "uid": "quorate",
        "tags": ["quorate", "consensus"],
        "schemaVersion": 38,
        "version": 1,
        "editable": True,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {
            "list": [
                {
                    "name": "source",
                    "label": "Prometheus",
                    "type": "datasource",
                    "query": "prometheus",
                },
                choice("cluster", "Cluster", "label_values(quorate_serving, cluster)"),
                choice(
                    "instance",
                    "Node",
                    f"label_values(quorate_serving{{{CLUSTER}}}, instance)",
                ),
            ]
        },
        "panels": place(SECTIONS),
    }


if __name__ == "__main__":
    print(json.dumps(dashboard(), indent=2))
