"""The file of the audit log: restarts, rotation, and a writer that cannot keep up."""

import json
import stat

import pytest

from quorate.errors import SettingsError
from quorate.node import audit_log
from quorate.node.audit_log import AuditLog
from quorate.node.settings.sources import load_settings
from quorate.service.monitoring.audit_trail import AuditRecord
from quorate.tree.access.acl import Acl, Entry


def run(path, zxids, cluster="aa" * 16, before_start=lambda: None, snapshot=0, acl=None):
    log = AuditLog(path, cluster, snapshot)
    log.add([AuditRecord(zxid, 0, "delete", b"/x", acl=acl) for zxid in zxids])
    before_start()
    log.start()
    log.stop(max(zxids, default=snapshot), 30)


def written(path, operation="delete"):
    lines = [json.loads(line) for line in path.read_text().splitlines() if line.endswith("}")]
    return [line["zxid"] for line in lines if line["operation"] == operation]


def test_a_restart_adds_what_is_missing_and_repeats_nothing(tmp_path):
    """The node replays its log; the line that a crash has torn is written again."""
    path = tmp_path / "audit"
    run(path, [1, 2, 3])
    path.write_bytes(path.read_bytes().rsplit(b"\n", 2)[0][:-10])
    run(path, [1, 2, 3, 4])
    run(path, [1, 2, 3, 4])
    assert written(path) == [1, 2, 3, 4]
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_lines_of_another_cluster_hide_nothing(tmp_path):
    """A new cluster that inherits the file counts from 1 again."""
    run(tmp_path / "audit", [9])
    run(tmp_path / "audit", [1], cluster="bb" * 16)
    assert written(tmp_path / "audit") == [9, 1]


def test_a_renamed_file_is_left_for_a_new_one(tmp_path):
    """logrotate needs no signal."""
    path = tmp_path / "audit"
    run(path, [1], before_start=lambda: path.rename(tmp_path / "old"))
    assert (written(path), written(tmp_path / "old")) == ([1], [])


def test_dropped_lines_leave_one_gap(tmp_path, monkeypatch):
    """Memory is bounded, and the file says how far the loss reaches."""
    monkeypatch.setattr(audit_log, "WAITING_BYTES_MAX", 500)
    run(tmp_path / "audit", range(1, 100))
    assert (written(tmp_path / "audit"), written(tmp_path / "audit", "gap")) == ([1, 2], [99])


def test_large_acls_count_towards_the_bound(tmp_path, monkeypatch):
    """A waiting record keeps an ACL alive that the tree has long replaced."""
    monkeypatch.setattr(audit_log, "WAITING_BYTES_MAX", 100_000)
    run(tmp_path / "audit", [1, 2, 3], acl=Acl((Entry(1, "x509", "x" * 50_000),)))
    assert written(tmp_path / "audit") == [1]


def test_a_snapshot_past_the_last_line_is_a_gap(tmp_path):
    """Lines that could not be written before a stop cannot be made again from a snapshot."""
    path = tmp_path / "audit"
    run(path, [5])
    run(path, [], snapshot=5)
    assert written(path, "gap") == []
    run(path, [], snapshot=9)
    assert written(path, "gap") == [9]


def test_settings_that_would_audit_nothing_are_refused(tmp_path):
    """A missing file name or directory shows at the start."""
    flags = {"id": "1", "data": str(tmp_path / "data")}
    with pytest.raises(SettingsError, match="needs --audit-log"):
        load_settings(flags | {"audit_data": "on"}, {})
    with pytest.raises(SettingsError, match="cannot be written"):
        load_settings(flags | {"audit_log": str(tmp_path / "no" / "file")}, {})
