"""Writes the audit log: one JSON object per line, from a thread (docs/reference/audit.md).

A node applies its log again after a restart. The last zxid in the file says which of those changes
are written already, so that a crash neither loses nor repeats a line.

Invariants:
    * the node never waits for the file, and at most ``WAITING_BYTES_MAX`` wait for it
    * where changes are missing, a line with the operation ``gap`` says so
"""

import json
import os
import stat
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from quorate.errors import SettingsError
from quorate.events import AUDIT_LOG_FAILED
from quorate.node.event_log import json_time
from quorate.platforms import sync
from quorate.protocol.zookeeper import format_permissions
from quorate.service.monitoring.audit_trail import GAP, AuditRecord, describe_identities
from quorate.tree.limits.footprint import acl_bytes

WAITING_BYTES_MAX = 64 << 20
_RECORD_BYTES = 256  # in memory, without the path and the ACL
_WRITE_BYTES = 1 << 20
_TAIL_BYTES = 4 << 20  # holds a whole line, unless its ACL is of megabytes
_RETRY_SECONDS = 1.0

Line = dict[str, Any]


class AuditLog:
    """The audit log of one node.

    Args:
        path: the file; it is created for its owner alone.
        cluster_id: in hex; lines of another cluster in the file say nothing about this one.
        zxid: of the snapshot that the node has loaded.

    Raises:
        SettingsError: the file cannot be opened.
    """

    def __init__(self, path: Path, cluster_id: str, zxid: int) -> None:
        self._path = path
        self._cluster = cluster_id[:8]
        try:
            self._file = _open(path)
            known = _last_zxid(path, self._cluster) if _is_regular(self._file) else -1
        except OSError as error:
            raise SettingsError(f"--audit-log {path}: {error.strerror}") from None
        self._start_zxid = max(zxid, known)  # changes up to it are replayed, and not written
        self._zxid = self._start_zxid  # the thread has written everything up to it
        self._waiting: list[AuditRecord | Line] = [{"operation": "opened"}]
        if 0 <= known < zxid:
            reason = "the file was not closed, and the node's snapshot is newer"
            self._waiting.insert(0, {"operation": GAP, "zxid": zxid, "reason": reason})
        self._waiting_bytes = 0
        self._is_stopping = False
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run, name="quorate-audit", daemon=True)

    def start(self) -> None:
        """Begin to write."""
        self._thread.start()

    def add(self, records: Sequence[AuditRecord]) -> None:
        """Queue changes of the tree."""
        with self._changed:
            for record in records:
                if record.zxid <= self._start_zxid:
                    continue
                if self._waiting_bytes < WAITING_BYTES_MAX:
                    self._waiting_bytes += _RECORD_BYTES + len(record.path)
                    self._waiting_bytes += 0 if record.acl is None else acl_bytes(record.acl)
                    self._waiting.append(record)
                else:
                    self._drop(record.zxid)
            self._changed.notify()

    def add_request(self, line: Line) -> None:
        """Queue a request that changed the members or the leader."""
        with self._changed:
            if self._waiting_bytes < WAITING_BYTES_MAX:
                self._waiting_bytes += _RECORD_BYTES + len(str(line))
                self._waiting.append({"time": json_time(time.time()), **line})
            else:
                self._drop(0)
            self._changed.notify()

    def stop(self, zxid: int, seconds: float) -> None:
        """Write what waits, for at most this long, and that nothing is missing up to ``zxid``."""
        with self._changed:
            self._waiting.append({"operation": "closed", "zxid": zxid})
            self._is_stopping = True
            self._changed.notify()
        if self._thread.is_alive():
            self._thread.join(seconds)
        if not self._thread.is_alive():
            os.close(self._file)

    def _drop(self, zxid: int) -> None:
        last = self._waiting[-1] if self._waiting else None
        if isinstance(last, dict) and last["operation"] == GAP:
            last["zxid"] = max(last["zxid"], zxid)
        else:
            AUDIT_LOG_FAILED.log(path=self._path, error="it is too slow, and lines are dropped")
            self._waiting.append({"operation": GAP, "zxid": zxid, "reason": "lines were dropped"})

    # ---- the thread ----------------------------------------------------------------------------

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._is_stopping)
                waiting, self._waiting, size = self._waiting, [], self._waiting_bytes
            if not waiting:
                return
            self._follow_rotation()
            text = bytearray()
            for count, item in enumerate(waiting, 1):
                text += self._format(item).encode()
                if len(text) >= _WRITE_BYTES or count == len(waiting):
                    if not self._write(bytes(text)):
                        return
                    text.clear()
            with self._changed:
                self._waiting_bytes -= size

    def _follow_rotation(self) -> None:
        """Open the path again if the file was renamed or deleted."""
        try:
            if not self._path.exists() or not os.path.samestat(
                os.fstat(self._file), self._path.stat()
            ):
                old, self._file = self._file, _open(self._path)
                os.close(old)
        except OSError as error:
            AUDIT_LOG_FAILED.log(path=self._path, error=f"{error.strerror}; the old file is used")

    def _write(self, text: bytes) -> bool:
        """Append and sync, trying until it works; False if the node stops first."""
        left = memoryview(text)
        while True:
            try:
                while left:
                    left = left[os.write(self._file, left) :]
                if _is_regular(self._file):
                    sync(self._file)
            except OSError as error:
                AUDIT_LOG_FAILED.log(path=self._path, error=f"{error.strerror}; lines wait")
                with self._changed:
                    if self._changed.wait_for(lambda: self._is_stopping, _RETRY_SECONDS):
                        return False
                self._follow_rotation()
            else:
                return True

    def _format(self, item: AuditRecord | Line) -> str:
        line = item if isinstance(item, dict) else _describe(item)
        self._zxid = max(self._zxid, line.pop("zxid", 0))
        head = {"time": json_time(time.time()), "cluster": self._cluster, "zxid": self._zxid}
        return json.dumps(head | line, separators=(",", ":")) + "\n"


def _describe(record: AuditRecord) -> Line:
    if record.operation == GAP:
        return {"operation": GAP, "zxid": record.zxid, "reason": "this node received a snapshot"}
    line: Line = {
        "time": json_time(record.date_ms / 1000),
        "zxid": record.zxid,
        "operation": record.operation,
        "by": describe_identities(record.identities),
        "session": f"{record.session_id:#x}",
        "node": record.node,
        "path": record.path.decode(errors="backslashreplace"),
    }
    if record.acl is not None:
        line["acl"] = [
            f"{each.scheme}:{each.id}:{format_permissions(each.permissions)}"
            for each in record.acl.without_secrets().entries
        ]
    if record.method:
        key = "change" if record.operation == "access" else "method"
        line[key] = record.method.decode(errors="backslashreplace")
    return line


def _open(path: Path) -> int:
    # Without O_NONBLOCK, a named pipe that has no reader would hang the start.
    file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o600)
    os.set_blocking(file, True)
    return file


def _is_regular(file: int) -> bool:
    return stat.S_ISREG(os.fstat(file).st_mode)


def _last_zxid(path: Path, cluster: str) -> int:
    """The zxid of this cluster's last whole line, or -1; a line that a crash has torn is ended."""
    with path.open("a+b") as file:  # a file may be append-only
        file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
        *lines, torn = file.read().split(b"\n")
        if torn:
            file.write(b"\n")
    for text in reversed(lines):
        try:
            line = json.loads(text)
            if line["cluster"] == cluster:
                return int(line["zxid"])
        except ValueError, KeyError, TypeError:
            continue
    return -1
