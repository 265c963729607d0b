"""Reading and atomically replacing whole files, such as ``identity.q`` and ``repair.q``.

Contents are opaque here; callers validate what they read.

Invariant: after a power loss, a replaced file holds either all old bytes or all new ones.
"""

from quorate.storage.disk import Disk


def read_whole(disk: Disk, name: str) -> bytes | None:
    """All bytes of a file; None when there is none of this name."""
    if name not in disk.names():
        return None
    file = disk.open(name)
    data = file.read(0, file.size())
    file.close()
    return data


def write_temporary(disk: Disk, name: str, data: bytes) -> None:
    """Write and sync a temporary file, replacing a stale one.

    Raises:
        DiskFailed: the file's contents are undefined.
    """
    if name in disk.names():
        disk.remove(name)
    file = disk.open(name, create=True)
    file.write(0, data)
    file.sync()
    file.close()


def replace_whole(disk: Disk, name: str, temporary: str, data: bytes) -> None:
    """Atomically replace a file by renaming a temporary one; durable on return.

    Raises:
        DiskFailed: the old bytes or the new ones will be found after a restart.
    """
    write_temporary(disk, temporary, data)
    disk.rename(temporary, name)
    disk.sync_directory()
