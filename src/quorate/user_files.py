"""Files that users name: paths as they type them, reading with a limit, and their text."""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from quorate.errors import BadInput, UsageError

_VARIABLE: Final = re.compile(r"\$\{?[A-Za-z_]")


def typed_path(text: str) -> Path:
    """The path that a user means, where no shell has expanded it: ``~`` is the home directory.

    A file that has exactly the name that is written wins. A node that once made a directory called
    ``~`` must not start empty in another place.

    Raises:
        UsageError: the path is empty or ambiguous, or begins with a variable or an unknown user.
    """
    if not os.path.lexists(text):
        text = text.strip()
    if not text or "\0" in text:
        raise UsageError(f"{text!r:.200} is not a path; name one, or leave the setting out")
    if _VARIABLE.match(text) and not os.path.lexists(text):
        raise UsageError(f"{text!r:.200}: variables are not expanded; write the path in full")
    if not text.startswith("~"):
        return Path(text)
    expanded = os.path.expanduser(text)  # noqa: PTH111 - Path raises RuntimeError
    if not os.path.lexists(text):
        if expanded == text:
            raise UsageError(f"{text!r:.200}: there is no such home directory; write it in full")
        return Path(expanded)
    literal = Path(text).absolute()
    if expanded != text and os.path.lexists(expanded):
        raise UsageError(f"{text} may be {expanded} or {literal}: both exist; write one in full")
    return literal


def read_at_most(file: BinaryIO, bytes_max: int) -> bytes | None:
    """All of a file or pipe; None if it has more. A large file is not read at all."""
    with suppress(OSError):  # it has no descriptor
        if os.fstat(file.fileno()).st_size > bytes_max:
            return None
    data = file.read(bytes_max + 1)  # pipes and devices have no size
    return data if len(data) <= bytes_max else None


def read_text(path: Path, bytes_max: int, what: str) -> str:
    """Read a text file of at most so many bytes (whole MiB); ``what`` names it in errors.

    Raises:
        OSError: it cannot be read.
        UsageError: it is larger, or not UTF-8.
    """
    with path.open("rb") as file:
        data = read_at_most(file, bytes_max)
    if data is None:
        raise UsageError(
            f"{what} is larger than the limit of {bytes_max >> 20} MiB; is it the right file?"
        )
    return decode_text(data, what)


def decode_text(data: bytes, source: str) -> str:
    """The text of a hand-edited file: UTF-8, with or without a byte-order mark.

    Raises:
        BadInput: it is something else. The message shows none of it, since it may be a password.
    """
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        before = error.object[: error.start]
    else:
        if "\0" not in text:  # which is valid UTF-8, and every other byte of UTF-16
            return text
        before = data.partition(b"\0")[0]
    reason = "this is not UTF-8 text; save the file as UTF-8, not as UTF-16 or Latin-1"
    raise BadInput(source, before.count(b"\n") + 1, reason)
