"""The directory of a removed node: whether the node joins anew, and where its old files go.

A supervisor restarts a removed node until it is told otherwise, so a start alone does not mean that
the node is wanted. A *ticket* (``--rejoin-ticket``) does: the directory keeps the one with which
the node last served, and the node joins anew only with another.

The old files move to ``.removed-ID`` inside the directory, which may be a mount point. Until all
have moved, that folder's name ends in ``.moving``, and the next start goes on after a crash.
The log archive is emptied instead: in that folder it would never give way to the new node's data.
"""

import os
from contextlib import suppress
from pathlib import Path

from quorate.errors import DiskFailed
from quorate.storage.archive import ARCHIVE_NAME, archived_names
from quorate.storage.disk import Disk
from quorate.storage.identity import load_identity
from quorate.storage.notes import REMOVED_NAME
from quorate.storage.real_disk import RealDisk, failing
from quorate.storage.whole_file import read_whole, replace_whole

REMOVED_WAITS = (
    "this node was removed; it joins anew when it is started with another --rejoin-ticket"
)
_TICKET_NAME = "ticket"
_PREFIX = ".removed-"
_MOVING = ".moving"


def save_ticket(disk: Disk, ticket: str) -> None:
    """Remember the ticket with which this node serves.

    Raises:
        DiskFailed: the old or the new one will be found.
    """
    if read_whole(disk, _TICKET_NAME) != os.fsencode(ticket):
        replace_whole(disk, _TICKET_NAME, "ticket.tmp", os.fsencode(ticket))


def is_wanted_again(disk: Disk, ticket: str) -> bool:
    """Whether this is the directory of a removed node that is to join anew."""
    if not ticket or REMOVED_NAME not in disk.names():
        return False
    return read_whole(disk, _TICKET_NAME) != os.fsencode(ticket)


def is_half_moved(path: Path) -> bool:
    """Whether ``set_aside`` was interrupted."""
    return any(path.glob(f"{_PREFIX}*{_MOVING}"))


def has_been_member(path: Path) -> bool:
    """Whether the files of a removed node were set aside here."""
    return any(path.glob(f"{_PREFIX}*"))


def set_aside(disk: RealDisk) -> Path:
    """Move the node's files into a folder of their own, and return that.

    Raises:
        DiskFailed: calling again is safe.
    """
    path = disk.path
    with failing("set aside the files of", str(path)):
        moving = next(path.glob(f"{_PREFIX}*{_MOVING}"), None)
        if moving is None:
            identity = load_identity(disk)
            name = f"{_PREFIX}{identity.node_id if identity else 0}"
            while (path / name).exists():  # ids are free again after a restore
                name += "+"
            moving = path / f"{name}{_MOVING}"
            moving.mkdir(mode=0o700)
            disk.sync_directory()
        archive = disk.folder(ARCHIVE_NAME)
        with suppress(DiskFailed):  # the new node reports what is left
            for name in archived_names(archive):
                archive.remove(name)
            archive.sync()
        for name in disk.names():
            if not name.startswith(".") and name not in ("lost+found", ARCHIVE_NAME):
                (path / name).rename(moving / name)
        disk.sync_directory()
        folder = moving.rename(path / moving.name.removesuffix(_MOVING))
        disk.sync_directory()
    return folder
