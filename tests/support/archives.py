"""A node's archive and log, read as one log by the code that reads a log at start."""

from contextlib import closing

from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.archive import ARCHIVE_NAME
from quorate.storage.disk import Disk
from quorate.storage.identity import load_identity
from quorate.storage.record import Stamp
from quorate.storage.recovery import LogImage, scan_log, segment_name, segment_numbers


def whole_log(disk: Disk) -> LogImage:
    """The entries after the last gap; raises if a segment is there twice or does not join."""
    joined, identity = VirtualDisk(), load_identity(disk)
    for place in (disk.folder(ARCHIVE_NAME), disk):
        for name in map(segment_name, segment_numbers(place)):
            with closing(place.open(name)) as file:
                joined.open(name, create=True).write(0, file.read(0, file.size()))
    return scan_log(joined, Stamp(identity.files_id, identity.directory_id, identity.node_id)).image
