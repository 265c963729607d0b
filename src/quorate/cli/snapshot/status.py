"""``quorate snapshot status``: verify a backup and describe its contents.

The file is read to its end and its tree is built, as a restored node would, so what this command
accepts can be restored.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.options import FILE, json_option, print_json
from quorate.cli.snapshot import bundle
from quorate.cli.snapshot.files import with_data
from quorate.consensus.configuration import Configuration
from quorate.errors import BadInput, CorruptData, RemoteProtocolError, UsageError
from quorate.printable import printable
from quorate.replication.snapshots import split_header
from quorate.storage.backup import BackupHead, read_backup
from quorate.tree.tree import Tree


@click.command("status", short_help="Check FILE and show what is in it.")
@click.argument("file", metavar="FILE", type=FILE)
@json_option
def command(file: Path, as_json: bool) -> None:
    """Check a backup byte by byte, and show what is in it.

    Freshness is "fresh" if the backup holds every write acknowledged before it was taken, "stale"
    if it was saved with --stale, and "unknown" if the file does not record it.

    The digest is equal for equal trees, whichever node they were saved from; a running node shows
    its own with the four-letter word hash. Takes as much memory as a node with that tree.

    Exits with 0 when the file can be restored, with 2 when it is damaged or not a backup.
    """
    try:
        found = inspect_backup(file)
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from None
    except (CorruptData, RemoteProtocolError) as error:
        raise BadInput(str(file), 0, f"the backup is damaged: {error}") from None
    if as_json:
        print_json(found)
        return
    groups = found.pop("groups", [])
    _show(found)
    for group in groups:
        click.echo()
        _show({name: group[name] for name in ("group", "znodes", "sessions", "classes", "digest")})


def _show(found: dict[str, Any]) -> None:
    for name, value in found.items():
        shown = ", ".join(map(str, value)) if isinstance(value, list) else str(value)
        click.echo(f"{name.replace('_', ' '):<15} {printable(shown or 'none')}")


def inspect_backup(file: Path) -> dict[str, Any]:
    """Read all of a backup.

    Raises:
        OSError: the file cannot be read.
        BadInput, CorruptData, RemoteProtocolError: it is not a backup, or is damaged.
    """
    if not bundle.is_bundle(file):
        with file.open("rb") as stream:
            return _inspect(file, *read_backup(stream, str(file)))
    manifest, groups = bundle.verify(file), []
    for number in manifest["groups"]:
        with bundle.read_group(file, number) as (head, chunks):
            groups.append(_inspect(file, head, chunks))
    shared = ("file", "taken_at", "freshness", "bytes")
    return {
        **{name: groups[0][name] for name in shared},
        "cut": manifest["cut"],
        "lacks": manifest["lacks"],
        "lacking_shards": manifest["lacking_shards"],
        "groups": [{k: v for k, v in each.items() if k not in shared} for each in groups],
    }


def _inspect(file: Path, head: BackupHead, chunks: Iterator[bytes]) -> dict[str, Any]:
    tree = Tree()
    state, _, rest = split_header(with_data(chunks, file))
    tree.restore(rest)
    last_entry_at = datetime.fromtimestamp(state.date_ms(state.time_ms) // 1000, UTC)
    members = Configuration.decode(head.meta.configuration)
    return {
        "file": str(file),
        "cluster_id": head.cluster_id,
        "node_id": head.node_id,
        "taken_at": head.taken_at,
        "freshness": head.freshness,
        "last_entry_at": last_entry_at.isoformat(),
        "index": head.meta.index,
        "epoch": head.meta.epoch,
        "members": list(members.members),
        **({"group": tree.state.group.number} if tree.state.group is not None else {}),
        "znodes": len(tree.znodes),
        "sessions": len(tree.sessions),
        "classes": sorted(name.decode() for name in tree.state.classes),
        "feature_level": state.level,
        "bytes": file.stat().st_size,
        "digest": f"{tree.digest():x}",
        "zxid": tree.zxid,
        "format_version": head.format_version,
    }
