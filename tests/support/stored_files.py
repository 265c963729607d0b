"""Whole files on a virtual disk: written so that they last, and read back."""

from quorate.lab.simulation.model.disk import VirtualDisk, VirtualFile


def durable_file(disk: VirtualDisk, name: str, data: bytes) -> VirtualFile:
    """A new file, synced with its name."""
    file = disk.open(name, create=True)
    file.write(0, data)
    file.sync()
    disk.sync_directory()
    return file


def content(disk: VirtualDisk, name: str) -> bytes:
    """All bytes of a file, as a process would read them now."""
    file = disk.open(name)
    return file.read(0, file.size())
