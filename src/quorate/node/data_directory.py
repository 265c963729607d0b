"""Permission checks for the data directory.

Unlike "Permission denied", the errors name the owner, the current user and the command to run.
"""

import os
import pwd
import stat
from pathlib import Path

from quorate.errors import DiskFailed
from quorate.storage.code_folder import CODE_NAME
from quorate.storage.real_disk import LOCK_NAME

_READ_WRITE = os.R_OK | os.W_OK
_ALL = _READ_WRITE | os.X_OK


def check_access(path: Path) -> str:
    """Refuse a data directory that this process cannot use.

    Returns:
        a warning if the directory's owner will be unable to use new files; else an empty string.

    Raises:
        DiskFailed: the message names owner and user, and says what to do.
    """
    if not os.path.exists(path):  # noqa: PTH110 - pathlib raises on permission errors
        _check_can_be_made(path)
        return ""
    if not path.is_dir():
        raise DiskFailed(f"the data directory {path} is a file; name a directory (--data)")
    if not os.access(path, _ALL):
        raise DiskFailed(_refusal(path, f"the data directory {path}"))
    needed = [file for file in sorted(path.iterdir()) if _is_needed(file.name)]
    needed += sorted((path / CODE_NAME).glob("*")) if path / CODE_NAME in needed else []
    for file in needed:
        if not os.access(file, _READ_WRITE) and file.exists():
            what = f"{file.relative_to(path)} in the data directory {path}"
            raise DiskFailed(_refusal(file, what, directory=path))
    owner = path.stat().st_uid
    if os.geteuid() == 0 and owner != 0:
        return (
            f"the data directory {path} belongs to {_name(owner)}, and quorate runs as root: "
            f"{_name(owner)} will not be able to use the files that are made now. Run quorate as "
            f"{_name(owner)}; to repair the directory: chown -R {_name(owner)} {path}"
        )
    return ""


def _is_needed(name: str) -> bool:
    """Whether the node opens this file at start-up; unrelated and damaged files are ignored."""
    is_data = name.endswith(".q") and not name.startswith("damaged-")
    return is_data or name in (LOCK_NAME, CODE_NAME)


def nearest_existing(path: Path) -> Path:
    """``path`` if it exists, else its nearest ancestor that does."""
    # Not ``Path.exists``, which raises on permission errors.
    return next(filter(os.path.exists, (path, *path.absolute().parents)))


def _check_can_be_made(path: Path) -> None:
    above = nearest_existing(path)
    if not os.access(above, os.W_OK | os.X_OK):
        user = _name(os.geteuid())
        raise DiskFailed(
            f"the data directory {path} does not exist, and quorate cannot create it: "
            f"{_whose(above, str(above))}. Create it first: install -d -o {user} -m 700 {path}"
        )


def _refusal(path: Path, what: str, directory: Path | None = None) -> str:
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        return f"{what} is on a file system that is mounted read-only: mount it for writing"
    user, owner = _name(os.geteuid()), _name(path.stat().st_uid)
    place = directory or path
    if user == owner:
        return f"{_whose(path, what)}: chmod -R u+rwX {place}"
    return (
        f"{_whose(path, what)}; give the directory to {user} (chown -R {user} {place}), or name "
        "another one (--data)"
    )


def _whose(path: Path, what: str) -> str:
    state = path.stat()
    return (
        f"{what} belongs to {_name(state.st_uid)} (mode {stat.S_IMODE(state.st_mode):03o}), and "
        f"quorate runs as {_name(os.geteuid())}, who may not write there"
    )


def _name(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:  # in a container
        return f"user {user}"
