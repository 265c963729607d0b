"""The markers that keep a node from starting with a retired directory."""

import pytest

from quorate.errors import WasRemoved, WrongDirectory
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.notes import OLD_COPY_NAME, REMOVED_NAME, check_not_retired, retire


@pytest.mark.parametrize(
    ("name", "error", "words"),
    [(REMOVED_NAME, WasRemoved, "was removed"), (OLD_COPY_NAME, WrongDirectory, "old copy")],
)
def test_a_directory_on_a_full_disk_is_retired(name, error, words):
    """A full disk is a common reason to remove a node. The marker survives a crash."""
    disk = VirtualDisk()
    disk.fill(1)
    retire(disk, name, "a reason that does not fit")
    disk.crash(lambda _count: 0)
    with pytest.raises(error, match=words):
        check_not_retired(disk)


def test_a_disk_without_room_for_a_marker_raises_nothing():
    """The error would hide why the node stops."""
    disk = VirtualDisk()
    disk.fill()
    retire(disk, REMOVED_NAME, "removed")
    assert not disk.names()
