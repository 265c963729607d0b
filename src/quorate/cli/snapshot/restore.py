"""``quorate snapshot restore``: a data directory of a new cluster, from a backup."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import click

from quorate.cli.new_directory import describe_member, make_directory, member_options
from quorate.cli.options import DIRECTORY, FILE
from quorate.cli.snapshot.files import verify, with_data
from quorate.cluster.incarnations import before_era_after
from quorate.errors import UsageError
from quorate.replication.stored_incarnations import newest_in_snapshot
from quorate.storage.backup import STALE, BackupHead, read_backup
from quorate.storage.transplant import Source

_HELP = """Make the data directory of a member of a NEW cluster from a backup.

Run it once for each member, with the same FILE and --cluster; then start them all. The directory
must be empty.

Znodes are restored as of the backup, with their versions and transaction ids. So are sessions:
clients may resume them; otherwise they time out and their ephemeral znodes are deleted. Watches are
not restored. A client that saw a newer state of the old cluster is told that its session has
expired, because it would see the state go back in time.

New transaction ids, and so the fences of locks, are above all of the old cluster. They are derived
from the clock: check it on every member before you start them.

The backup of one of several groups is restored only with --all-groups (docs/backups.md#groups).
"""


@click.command("restore", help=_HELP, short_help="Make a member of a new cluster from FILE.")
@click.argument("file", metavar="FILE", type=FILE)
@click.option(
    "--data",
    required=True,
    metavar="DIR",
    type=DIRECTORY,
    help="The data directory to create.",
)
@member_options
@click.option(
    "--all-groups",
    is_flag=True,
    help="Confirm that every group is being restored, from backups that were all taken while "
    "nothing wrote.",
)
def command(file: Path, data: Path, node_id: int, cluster: str, all_groups: bool) -> None:
    """Check the backup and write the directory."""
    new = describe_member(node_id, cluster)
    try:
        group = verify(file)  # before anything is written
        if group and not all_groups:
            raise UsageError(
                f"{file} holds group {group} of several. Restored alone, it would forget "
                "transactions and owners of paths that the other groups remember. If you restore "
                "every group, from backups that were all taken while nothing wrote, pass "
                "--all-groups"
            )
        with file.open("rb") as checked:
            _, chunks = read_backup(checked, str(file))
            incarnation = before_era_after(newest_in_snapshot(with_data(chunks, file)))
        with file.open("rb") as stream:
            head, chunks = read_backup(stream, str(file))
            cluster_id = bytes.fromhex(head.cluster_id)
            source = Source(cluster_id, head.meta, chunks, incarnation=incarnation)
            index = make_directory(data, new, source)
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from None
    click.echo(
        f"{data} holds everything up to entry {index}, as node {head.node_id} of cluster "
        f"{head.cluster_id} had it at {head.taken_at}.\n"
        f"Start it: quorate serve --id {node_id} --data {data} --cluster {cluster}"
        + (f" --group {group} --groups ... --groups-secret-file ..." if group else "")
    )
    _warn(head)


def _warn(head: BackupHead) -> None:
    if head.freshness == STALE:
        click.echo("warning: the backup is stale: it may lack writes from before then", err=True)
    now = datetime.now(UTC).isoformat(timespec="seconds")
    if now < head.taken_at:
        click.echo(
            f"warning: this machine's clock says {now}, which is before the backup was taken. "
            "Correct it before you start the node: new fences are derived from the clock",
            err=True,
        )
