"""Reads hand-edited text files as UTF-8.

A byte-order mark and any line endings are accepted. UTF-16 and invalid bytes get specific errors.
"""

import codecs
from pathlib import Path

from quorate.errors import SettingsError, UsageError
from quorate.user_files import read_small

FILE_BYTES_MAX = 1 << 20

_WIDE_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_BE)


def read_text(path: Path, what: str) -> str:
    """Read a file and normalise its line endings.

    Args:
        path: the file.
        what: its name in messages.

    Raises:
        OSError: it cannot be read.
        SettingsError: it is too large, or not UTF-8; the message says where.
    """
    try:
        data = read_small(path, FILE_BYTES_MAX, what)
    except UsageError as error:
        raise SettingsError(str(error)) from None
    if data.startswith(_WIDE_MARKS) or b"\0" in data:
        raise SettingsError(
            f"{what} is in UTF-16, which some editors call Unicode: save it as UTF-8"
        )
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise SettingsError(
            f"{what}, line {line}, is not UTF-8 (byte 0x{data[error.start]:02x}): save it as UTF-8"
        ) from None
    return text.replace("\r\n", "\n").replace("\r", "\n")
