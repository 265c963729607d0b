"""Reads the small text files that settings name."""

from pathlib import Path

from quorate import user_files
from quorate.errors import SettingsError, UsageError

FILE_BYTES_MAX = 1 << 20


def read_text(path: Path, what: str) -> str:
    """Read a file and normalise its line endings; ``what`` names it in messages.

    Raises:
        OSError: it cannot be read.
        SettingsError: it is too large, or not UTF-8; the message says where.
    """
    try:
        text = user_files.read_text(path, FILE_BYTES_MAX, what)
    except UsageError as error:
        raise SettingsError(str(error)) from None
    return text.replace("\r\n", "\n").replace("\r", "\n")
