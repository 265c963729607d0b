"""Text form of ACL entries: ``SCHEME:ID:PERMISSIONS``.

The syntax is that of ZooKeeper's CLI, plus ``user:NAME:PASSWORD``, which computes a ``digest`` id.
"""

import re
from collections.abc import Iterable
from typing import Final

from quorate.client import AclEntry, Permission
from quorate.errors import UsageError
from quorate.protocol.identities import bare_id, hash_bytes
from quorate.protocol.zookeeper import PERMISSION_LETTERS, format_permissions

_HASH_BYTES: Final = (16, 20, 28, 32, 48, 64)
_SECRET: Final = re.compile(r"\s*(auth|chacl)\s|.*--acl")


def may_hold_password(line: str) -> bool:
    """Whether a command line must be kept out of the history and of error messages."""
    return _SECRET.match(line) is not None


def format_entry(entry: AclEntry) -> str:
    """An entry as ``parse_entries`` reads it."""
    return f"{entry.scheme}:{entry.id}:{format_permissions(entry.permissions)}"


def parse_entries(texts: Iterable[str], algorithm: str = "sha1") -> list[AclEntry]:
    """Read entries; passwords are hashed with ``algorithm``.

    Raises:
        UsageError: an entry is invalid; the message says what is wrong with it.
    """
    return [_parse(text, algorithm) for text in texts]


def _parse(text: str, algorithm: str) -> AclEntry:
    scheme, colon, rest = text.partition(":")
    name, second, letters = rest.rpartition(":")
    if not colon or not second:
        raise UsageError(f"{text!r} is not an ACL entry such as world:anyone:r")
    scheme, letters = scheme.strip(), letters.strip()
    permissions = Permission(0)
    for letter in letters:
        if letter not in PERMISSION_LETTERS:
            raise UsageError(f"{text!r}: {letter!r} is not a permission; use c, d, r, w or a")
        permissions |= PERMISSION_LETTERS[letter]
    if not permissions:
        raise UsageError(f"{text!r} permits nothing; end it with some of c, d, r, w and a")
    if scheme == "user":
        user, separator, password = name.partition(":")
        if not separator:
            raise UsageError(f"{text!r} needs a password: user:NAME:PASSWORD:{letters}")
        if password != password.strip():
            raise UsageError(
                f"the password of {user!r} begins or ends with a blank; remove it, or if it is "
                "meant, write digest:NAME:HASH"
            )
        return AclEntry.digest(user.strip(), password, permissions, algorithm=algorithm)
    name = bare_id(scheme, name)
    if scheme == "digest" and hash_bytes(name.partition(":")[2]) not in _HASH_BYTES:
        raise UsageError(
            f"the digest of {name.partition(':')[0]!r} is not a hash in base 64, so no password "
            f"would match; for a password write user:NAME:PASSWORD:{letters}"
        )
    return AclEntry(permissions, scheme, name)
