"""``quorate snapshot save``: an online backup into a file.

Asks the node with the highest applied index for a snapshot, waits for it, and downloads it in
chunks. The file is renamed into place only when it is complete and synced.
"""

from __future__ import annotations

import os
import ssl
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from quorate.cli.ask import read_page, request, status_page
from quorate.cli.cluster.api import Cluster, admin_option
from quorate.consensus.entry import SnapshotMeta
from quorate.errors import DidNotHappen, UsageError
from quorate.node.settings.units import Address
from quorate.storage.backup import BackupHead, write_backup
from quorate.storage.snapshot_file import decompress

_TIMEOUT_SECONDS = 30.0
_POLL_SECONDS = 0.1
_TRIES = 3


class _Gone(Exception):
    """A newer snapshot replaced the one being downloaded."""


@click.command("save", short_help="Save a running cluster into FILE.")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path, dir_okay=False))
@admin_option
@click.option(
    "--wait",
    "wait_seconds",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    default=600.0,
    show_default=True,
    help="Longest wait for the node to take its snapshot.",
)
def command(file: Path, admin: str, wait_seconds: float) -> None:
    """Back up a running cluster into FILE.

    The backup holds all writes acknowledged before the command started, if the chosen node had
    applied them; list all nodes in --admin, and the most up-to-date one is chosen. The backup holds
    all data regardless of ACLs: protect it as you do the cluster.
    """
    if file.exists():
        raise UsageError(f"{file} exists; name a new file")
    if not file.parent.is_dir():
        raise UsageError(f"there is no directory {file.parent} for {file.name}")
    node = _furthest(Cluster(admin))
    deadline = time.monotonic() + wait_seconds
    wanted = node.begin()
    if wanted == 0:
        raise DidNotHappen(f"{node.address} has applied nothing yet; there is nothing to save")
    part = file.with_name(file.name + ".part")
    try:
        for attempt in range(_TRIES):
            page = node.wait_for(wanted, deadline)
            try:
                size = _fetch(node, page, part)
            except _Gone:
                if attempt == _TRIES - 1:
                    raise DidNotHappen(
                        f"{node.address} takes snapshots faster than they can be fetched"
                    ) from None
            else:
                break
        part.replace(file)
        _sync_directory(file.parent)
    finally:
        with suppress(FileNotFoundError):
            part.unlink()
    click.echo(f"{file}: everything up to entry {page['index']}, {size} bytes, from {node.address}")


class _Node:
    """The node whose snapshot is fetched.

    Args:
        address: its admin address.
        context: for TLS; None: none.
    """

    def __init__(self, address: Address, context: ssl.SSLContext | None) -> None:
        self.address = address
        self._context = context

    def ask(self, method: str, target: str) -> tuple[int, bytes]:
        """One request; a node that does not answer is an error."""
        try:
            return request(self.address, method, target, _TIMEOUT_SECONDS, self._context)
        except OSError as error:
            raise DidNotHappen(f"{self.address} does not answer: {error}") from None

    def begin(self) -> int:
        """Trigger a snapshot; return the index that it will at least cover."""
        code, body = self.ask("POST", "/snapshot")
        if code >= 300:
            raise DidNotHappen(f"{self.address} refused to take a snapshot: {_text(body)}")
        return int(read_page(body)["index"])

    def wait_for(self, wanted: int, deadline: float) -> dict[str, Any]:
        """Wait until the newest snapshot covers index ``wanted``; return its metadata."""
        while True:
            code, body = self.ask("GET", "/snapshot")
            if code == 200:
                page = read_page(body)
                if int(page["index"]) >= wanted:
                    return page
            if time.monotonic() > deadline:
                raise DidNotHappen(
                    f"{self.address} has not finished its snapshot in time; nothing is saved"
                )
            time.sleep(_POLL_SECONDS)

    def pieces(self, meta: SnapshotMeta, size: int) -> Iterator[bytes]:
        """Download the snapshot in its stored form."""
        offset = 0
        while offset < size:
            target = f"/snapshot?index={meta.index}&epoch={meta.epoch}&offset={offset}"
            code, body = self.ask("GET", target)
            if code == 410:
                raise _Gone
            if code != 200 or not body:
                raise DidNotHappen(f"{self.address}: {_text(body)}")
            offset += len(body)
            yield body


def _text(body: bytes) -> str:
    return body.decode(errors="replace").strip()


def _furthest(cluster: Cluster) -> _Node:
    """The node with the highest applied index; nodes with a full disk (no snapshots) rank last."""
    best: tuple[bool, int, Address] | None = None
    for address in cluster.addresses:
        page = status_page(address, _TIMEOUT_SECONDS, cluster.context)
        if page is None:
            continue
        rank = not page.get("disk_full"), int(page["applied_index"])
        if best is None or rank > best[:2]:
            best = *rank, address
    if best is None:
        names = ", ".join(str(address) for address in cluster.addresses)
        raise DidNotHappen(f"none of {names} answers as an admin address (--admin)")
    return _Node(best[2], cluster.context)


def _fetch(node: _Node, page: dict[str, Any], part: Path) -> int:
    meta = SnapshotMeta(page["index"], page["epoch"], bytes.fromhex(page["configuration"]))
    taken_at = datetime.now(UTC).isoformat(timespec="seconds")
    head = BackupHead(meta, page["cluster_id"], page["node_id"], taken_at)
    with part.open("wb") as out:
        pieces = node.pieces(meta, int(page["bytes"]))
        size = write_backup(out, head, _unfold(pieces) if page["compressed"] else pieces)
        out.flush()
        os.fsync(out.fileno())
    return size


def _unfold(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Decompress a snapshot, so that a backup does not depend on how nodes store snapshots."""
    return decompress(pieces, _damaged)


def _damaged(offset: int, words: str) -> DidNotHappen:
    return DidNotHappen(f"the snapshot is damaged at byte {offset}: {words}; nothing is saved")


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
