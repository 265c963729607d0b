"""Turns arbitrary text into znode names, and makes the note that identifies a lock's holder."""

import hashlib
import os
import socket
from typing import Final
from urllib.parse import quote

from quorate.client.config.address import encode_path, join
from quorate.errors import UsageError

NAME_CHARACTERS_MAX: Final = 200


def escape(text: str) -> str:
    """A valid name of a znode for any text; different texts give different names.

    It is percent-encoded like a part of a URL. A long name is shortened and ends with a digest.
    """
    given: object = text
    if not isinstance(given, str):
        raise UsageError(f"a key is a str, not {type(text).__name__}: {text!r}")
    name = quote(text, safe="@:+,=", errors="surrogatepass") or "%"
    if name in (".", ".."):
        return name.replace(".", "%2E")
    # A recipe on the parent must not take it for a record or a delay marker of its own.
    name = name.replace("__", "_%5F").replace(".delay", "%2Edelay")
    if len(name) > NAME_CHARACTERS_MAX:
        return f"{name[: NAME_CHARACTERS_MAX - 65]}#{hashlib.sha256(name.encode()).hexdigest()}"
    return name


def keyed(path: str, key: str | None) -> str:
    """The path of a lock: ``path`` itself, or with a key its child named ``escape(key)``."""
    if key is None:
        return path
    encode_path(path)
    return join(path, escape(key))


def own_note(note: bytes | str | None = None) -> bytes:
    """The data of a contender's znode: this note, or by default ``host:pid``."""
    if note is None:
        note = f"{socket.gethostname()}:{os.getpid()}"
    return note.encode(errors="backslashreplace") if isinstance(note, str) else note
