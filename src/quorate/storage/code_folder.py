"""The folder ``code`` of a data directory: the texts of the classes that its node has offered.

    <class>-<fingerprint>.json   one version: its modules, its constants, its numbers in the log
    <module>-<hash>.py           the text of one module; versions share it
    environment                  what the calls in the log first ran under

Contents are opaque here. The folder has no part in deciding whether a directory is new, wiped or
damaged, so it may be copied between members.

Invariant: a file is replaced atomically, and is durable when ``write`` returns.
"""

from pathlib import Path
from typing import Final

from quorate.platforms import sync_path
from quorate.storage.real_disk import failing

CODE_NAME: Final = "code"
ENVIRONMENT_NAME: Final = "environment"
_TEMPORARY_NAME: Final = "writing.tmp"


class CodeFolder:
    """The folder in this data directory; only the holder of the directory's lock writes.

    Its methods raise ``DiskFailed``.
    """

    def __init__(self, data: Path) -> None:
        self.path = data / CODE_NAME

    def names(self) -> list[str]:
        """All files, sorted."""
        with failing("list", str(self.path)):
            files = self.path.iterdir() if self.path.is_dir() else ()
            return sorted(file.name for file in files if file.is_file())

    def read(self, name: str) -> bytes | None:
        """The bytes of a file; None if there is none."""
        with failing("read", str(self.path / name)):
            try:
                return (self.path / name).read_bytes()
            except FileNotFoundError, NotADirectoryError:
                return None

    def write(self, name: str, data: bytes) -> None:
        """Make a file hold these bytes. If it does, no space is needed."""
        is_there = self.read(name) == data
        with failing("write", str(self.path / name)):
            if not is_there:
                self.path.mkdir(mode=0o700, exist_ok=True)
                temporary = self.path / _TEMPORARY_NAME
                temporary.unlink(missing_ok=True)
                temporary.touch(mode=0o600)
                temporary.write_bytes(data)
                sync_path(temporary)
                temporary.replace(self.path / name)
            # Also if it was there: its writer may have been killed before this.
            for each in (self.path / name, self.path, self.path.parent):
                sync_path(each)

    def remove(self, name: str) -> None:
        """Remove a file, if it is there."""
        with failing("remove", str(self.path / name)):
            (self.path / name).unlink(missing_ok=True)

    def copy_to(self, other: CodeFolder) -> None:
        """Give another directory all files."""
        for name in self.names():
            other.write(name, self.read(name) or b"")
