"""The backup of all groups: an uncompressed ZIP archive of ``groups.json`` and a backup of each."""

import json
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, cast

from quorate.errors import BadInput
from quorate.printable import printable
from quorate.replication.snapshots import split_header
from quorate.storage.backup import BackupHead, read_backup
from quorate.tree.store.restore import verify_blocks

MANIFEST = "groups.json"
LACK_REMEDY = "Restore that from an earlier backup with --alone, or write it off"
_MANIFEST_BYTES_MAX = 128 << 20


def is_bundle(file: Path) -> bool:
    """Whether the file begins as a backup of groups does."""
    with file.open("rb") as stream:
        return stream.read(4) == b"PK\3\4"


@contextmanager
def _member(file: Path, name: str) -> Iterator[BinaryIO]:
    try:
        with zipfile.ZipFile(file) as archive, archive.open(name) as stream:
            yield cast("BinaryIO", stream)
    except (zipfile.BadZipFile, KeyError, ValueError, EOFError, RuntimeError) as error:
        raise BadInput(str(file), 0, f"not a whole backup of groups: {error}") from None


def manifest_of(file: Path) -> dict[str, Any]:
    """``key``, ``cluster_id``, ``cut``, ``taken_at``, ``freshness``, and ``groups`` by number.

    ``lacks`` has the numbers of the groups that were down, and ``lacking_shards`` what they owned.
    """
    with _member(file, MANIFEST) as stream:
        manifest: dict[str, Any] = json.loads(stream.read(_MANIFEST_BYTES_MAX))
        manifest["groups"] = {int(number): each for number, each in manifest["groups"].items()}
        return {"lacks": [], "lacking_shards": [], **manifest}


def describe_lack(manifest: dict[str, Any]) -> str:
    """What a backup lacks; empty if it has all groups."""
    groups = " and ".join(f"group {each}" for each in manifest["lacks"])
    shards = printable("; ".join(manifest["lacking_shards"]))
    return groups and f"the backup lacks {groups}, with {shards or 'no data'}"


@contextmanager
def read_group(file: Path, group: int) -> Iterator[tuple[BackupHead, Iterator[bytes]]]:
    """One group's snapshot, as ``read_backup`` gives it."""
    with _member(file, f"group-{group}") as stream:
        yield read_backup(stream, str(file))


def verify(file: Path) -> dict[str, Any]:
    """Check every group, in little memory; return the manifest.

    Raises:
        OSError, BadInput, CorruptData: it is unreadable, or not whole.
    """
    manifest = manifest_of(file)
    for group, about in manifest["groups"].items():
        with read_group(file, group) as (head, chunks):
            found = verify_blocks(split_header(chunks)[2]), head.cluster_id, head.meta.index
        if found != (group, about["cluster_id"], about["index"]):
            raise BadInput(str(file), 0, f"its group {group} is from another backup")
    return manifest
