"""Receiving a snapshot from a peer in chunks, resumable after a restart.

A second file lists the CRCs of the completed blocks. At start-up, blocks that match their CRCs are
kept and the rest is requested again, so a crash may leave either file ahead. Chunks are stored as
received, compressed or not; the whole is verified against the sender's identity before the rename.

    incoming.tmp         the snapshot file received so far
    incoming-list.tmp    magic, sizes, metadata and identity, CRC; then u32 per block

Invariants:
    * chunks are accepted in order, without gaps
    * what is kept at a restart belongs to the snapshot whose identity is in the list, and is
      rewritten: readable data may exist only in the page cache
    * a snapshot that does not match its identity never gets its final name
"""

import struct
from array import array
from contextlib import suppress

from quorate.consensus.entry import PartialSnapshot, SnapshotChunk, SnapshotMeta
from quorate.errors import CorruptData, InvariantBroken, Unreadable
from quorate.fast_zlib import crc32
from quorate.storage.disk import Disk, File
from quorate.storage.snapshot import TEMPORARY_SUFFIX, PayloadWriter, SnapshotStore
from quorate.storage.snapshot_file import (
    CONFIGURATION_BYTES_MAX,
    PLAIN,
    PayloadIdentity,
    block_crc,
    encode_head,
    snapshot_name,
)

INCOMING_NAME = f"incoming{TEMPORARY_SUFFIX}"
LIST_NAME = f"incoming-list{TEMPORARY_SUFFIX}"

_LIST_MAGIC = b"QUORPART"
_LIST_HEAD = struct.Struct(">8sQQII")  # index, epoch, sizes of configuration and identity
_CRC = struct.Struct(">I")
_IDENTITY_BYTES_MAX = 64


class IncomingSnapshot:
    """Receives at most one snapshot at a time."""

    def __init__(self, snapshot_store: SnapshotStore) -> None:
        self._snapshot_store = snapshot_store
        self._writer: PayloadWriter | None = None
        self._identity = b""
        self._list: File | None = None
        self._list_start = 0
        self._listed = 0  # blocks whose CRCs are in the list

    # ---- recovery ------------------------------------------------------------------------------

    def recover(self, disk: Disk, newer_than: int) -> PartialSnapshot | None:
        """Resume a partial snapshot from before the restart, or remove it if it is unusable.

        Args:
            disk: the directory.
            newer_than: index of the newest snapshot here; only a newer one is resumed.
        """
        names = disk.names()
        found = None
        if INCOMING_NAME in names and LIST_NAME in names:
            # Nothing depends on a partial snapshot, so discard all of it if any is unreadable: to
            # write next to a bad sector, the kernel would have to read it.
            with suppress(Unreadable):
                found = self._recover(disk, newer_than)
        if found is None:
            self._close()
            for name in (INCOMING_NAME, LIST_NAME):
                if name in names:
                    disk.remove(name)
        return found

    def _recover(self, disk: Disk, newer_than: int) -> PartialSnapshot | None:
        self._list = disk.open(LIST_NAME)
        data = self._list.read(0, self._list.size())
        parsed = _parse_list(data)
        if parsed is None:
            return None
        meta, identity_bytes, start = parsed
        identity = PayloadIdentity.decode(identity_bytes)
        if identity is None or meta.index <= newer_than:
            return None
        block_bytes = identity.block_bytes
        head = encode_head(self._snapshot_store.cluster_id, meta, identity.version, block_bytes)
        file, table = disk.open(INCOMING_NAME), None
        try:
            if file.read(0, len(head)) == head:
                # The previous process may have died of a failed sync, after which the kernel serves
                # pages that it will never write. Rewriting them gets them to the disk.
                file.write(0, head)
                table = _keep_good_blocks(file, identity, len(head), crc32(head), data[start:])
        finally:
            if table is None:
                file.close()
        if table is None:
            return None
        self._identity, self._list_start, self._listed = identity_bytes, start, len(table)
        self._writer = PayloadWriter(
            self._snapshot_store, meta, INCOMING_NAME, identity.version, block_bytes, (file, table)
        )
        return PartialSnapshot(meta, identity_bytes, self._writer.size_bytes)

    # ---- receiving -----------------------------------------------------------------------------

    def add(self, chunk: SnapshotChunk) -> None:
        """Write the next chunk. Offset 0 restarts the transfer; a duplicate is ignored.

        Raises:
            InvariantBroken: a chunk is missing between this one and those before.
            DiskFailed: the node must stop.
        """
        if chunk.offset == 0:
            self._begin(chunk.meta, chunk.identity)
        writer = self._writer
        is_same = writer is not None and (writer.meta, self._identity) == (
            chunk.meta,
            chunk.identity,
        )
        have = writer.size_bytes if writer is not None and is_same else 0
        if writer is None or not is_same or chunk.offset > have:
            raise InvariantBroken(
                f"a chunk at {chunk.offset} of the snapshot at index {chunk.meta.index}, of which "
                f"only {have} bytes arrived: the engine must begin at 0"
            )
        # Overlap with what already arrived is a retransmission of the same bytes.
        fresh = chunk.data[have - chunk.offset :]
        if fresh:
            self._note_blocks(writer, is_synced=writer.write(fresh))

    def finish(self) -> None:
        """Make the arrived snapshot durable under its final name.

        Raises:
            CorruptData: it differs from the sender's copy and was discarded.
            DiskFailed: it is there as a whole, or not at all, after a restart.
        """
        writer = self._writer
        assert writer is not None
        found = writer.complete()
        if self._identity and found.identity.encode() != self._identity:
            name = snapshot_name(writer.meta)
            self.abandon()
            raise CorruptData(
                name,
                0,
                "it was corrupted in transfer and has been discarded; start this node again, "
                "and test memory and network if this repeats",
            )
        writer.publish(found)
        self._writer = None
        self._drop_list()

    def forget_up_to(self, index: int) -> None:
        """Abandon the transfer if its snapshot is at or below ``index``."""
        if self._writer is not None and self._writer.meta.index <= index:
            self.abandon()

    def abandon(self) -> None:
        """Abort the transfer and remove its files."""
        if self._writer is not None:
            self._writer.abandon()
            self._writer = None
        self._drop_list()

    def close(self) -> None:
        """Sync and close the files, so that the next process can resume."""
        if self._writer is not None:
            self._writer.sync()
            self._note_blocks(self._writer, is_synced=True)
        self._close()

    # ---- details -------------------------------------------------------------------------------

    def _begin(self, meta: SnapshotMeta, identity: bytes) -> None:
        assert len(identity) <= _IDENTITY_BYTES_MAX
        self.abandon()
        known = PayloadIdentity.decode(identity)
        version = known.version if known is not None else PLAIN
        settings = self._snapshot_store.settings
        block_bytes = known.block_bytes if known is not None else settings.snapshot_block_bytes
        self._writer = PayloadWriter(
            self._snapshot_store, meta, INCOMING_NAME, version, block_bytes
        )
        self._identity = identity

    def _note_blocks(self, writer: PayloadWriter, *, is_synced: bool) -> None:
        """Add the new blocks to the list; sync it when the file was."""
        fresh = writer.table[self._listed :]
        if not self._identity or not (fresh or self._listed):
            return
        if self._list is None:
            head = _encode_list_head(writer.meta, self._identity)
            self._list = self._snapshot_store.create_temporary(LIST_NAME)
            self._list.write(0, head)
            self._list_start = len(head)
            self._snapshot_store.sync_names()  # a power loss leaves both files or neither
        if fresh:
            at = self._list_start + self._listed * _CRC.size
            self._list.write(at, struct.pack(f">{len(fresh)}I", *fresh))
            self._listed += len(fresh)
        if is_synced:
            self._list.sync()

    def _drop_list(self) -> None:
        self._listed = 0
        if self._list is not None:
            self._list.close()
            self._list = None
            self._snapshot_store.discard_temporary(LIST_NAME)

    def _close(self) -> None:
        for file in (self._list, self._writer.file if self._writer is not None else None):
            if file is not None:
                file.close()
        self._list = self._writer = None


def _encode_list_head(meta: SnapshotMeta, identity: bytes) -> bytes:
    body = (
        _LIST_HEAD.pack(_LIST_MAGIC, meta.index, meta.epoch, len(meta.configuration), len(identity))
        + meta.configuration
        + identity
    )
    return body + _CRC.pack(crc32(body))


def _parse_list(data: bytes) -> tuple[SnapshotMeta, bytes, int] | None:
    """Metadata, identity, and where the CRCs begin; None if the list is malformed."""
    if len(data) < _LIST_HEAD.size or not data.startswith(_LIST_MAGIC):
        return None
    _, index, epoch, configuration_bytes, identity_bytes = _LIST_HEAD.unpack_from(data)
    if configuration_bytes > CONFIGURATION_BYTES_MAX or identity_bytes > _IDENTITY_BYTES_MAX:
        return None
    at = _LIST_HEAD.size + configuration_bytes
    end = at + identity_bytes
    if data[end : end + _CRC.size] != _CRC.pack(crc32(data[:end])):
        return None
    meta = SnapshotMeta(index, epoch, data[_LIST_HEAD.size : at])
    return meta, data[at:end], end + _CRC.size


def _keep_good_blocks(
    file: File, identity: PayloadIdentity, start: int, seed: int, listed: bytes
) -> array[int]:
    """Rewrite the leading complete blocks that match the list; return their CRCs."""
    size = identity.block_bytes
    table: array[int] = array("I")
    for number in range(min(len(listed) // _CRC.size, identity.size_bytes // size)):
        (expected,) = _CRC.unpack_from(listed, number * _CRC.size)
        block = file.read(start + number * size, size)
        if len(block) < size or block_crc(number, block, seed) != expected:
            break
        file.write(start + number * size, block)
        table.append(expected)
    return table
