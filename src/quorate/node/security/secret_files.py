"""Size and permission checks for secret files, and detection of replaced files."""

import stat
from pathlib import Path
from typing import NamedTuple

from quorate.errors import SettingsError

_FILE_BYTES_MAX = 1 << 20


class Signature(NamedTuple):
    """File metadata that changes when the file is modified or replaced."""

    inode: int
    size_bytes: int
    changed_ns: int


def signature_of(path: Path) -> Signature | None:
    """The file's current signature; None if it is missing."""
    try:
        state = path.stat()
    except OSError:
        return None
    return Signature(state.st_ino, state.st_size, state.st_mtime_ns)


def check_file(path: Path, name: str, *, is_secret: bool, advice: str = "") -> None:
    """Refuse a file that cannot be used.

    Args:
        path: where it is.
        name: the setting that names it, for the message.
        is_secret: whether others must not be able to read it.
        advice: what to do besides ``chmod``, if others could.

    Raises:
        SettingsError: the message says which file and why.
    """
    try:
        state = path.stat()
    except OSError as error:
        raise SettingsError(f"{name} {path}: {error.strerror}") from None
    if not stat.S_ISREG(state.st_mode) or state.st_size > _FILE_BYTES_MAX:
        raise SettingsError(f"{name} {path} is not a file of at most 1 MiB")
    if is_secret and state.st_mode & stat.S_IRWXO:
        raise SettingsError(
            f"{name} {path} can be read by everybody on this machine (mode "
            f"{stat.S_IMODE(state.st_mode):03o}): chmod 600 it{advice}"
        )
