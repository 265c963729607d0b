"""SASL DIGEST-MD5 as ZooKeeper's server speaks it: a challenge, a response, a confirmation.

RFC 2831, initial authentication, without a security layer: that is what every ZooKeeper client
does. Service and realm are fixed (``zookeeper``, ``zk-sasl-md5``), whatever host was dialled.

    server -> realm="zk-sasl-md5",nonce="...",charset=utf-8,algorithm=md5-sess
    client -> username="bob",realm=...,nonce=...,cnonce=...,nc=00000001,digest-uri=...,response=...
    server -> rspauth=...

The password is never sent, and verification needs only hashes of name, realm and password
(``secrets_of``). The caller supplies those and the randomness. The mechanism dates from 2000 and
uses MD5: it proves knowledge of a shared password and protects nothing else
(docs/reference/access.md).

Invariants:
    * one ``Exchange`` takes one response, so a captured response cannot be replayed
    * an unknown user costs as much work as a wrong password
    * a response is bounded before it is read
"""

import re
from base64 import b64encode
from collections.abc import Callable, Iterable
from hashlib import md5
from hmac import compare_digest
from typing import Final, NamedTuple, TypeAlias

REALM: Final = b"zk-sasl-md5"
DIGEST_URI: Final = b"zookeeper/" + REALM
NONCE_BYTES: Final = 30
"""Random bytes in a nonce."""

RESPONSE_BYTES_MAX: Final = 4096
"""RFC 2831 allows no longer response."""

Secrets: TypeAlias = tuple[bytes, ...]
"""H(name:realm:password) in each encoding that clients use; one for plain ASCII."""

_DIRECTIVE: Final = re.compile(rb'\s*([a-z-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s",]+))\s*(,|$)')
_QUOTED_PAIR: Final = re.compile(rb"\\(.)", re.DOTALL)
_UNKNOWN_USER: Final = (bytes(16),)


class Proof(NamedTuple):
    """An authenticated user, the ``rspauth`` to send back, and the hash that matched."""

    user: str
    confirmation: bytes
    secret: bytes


def secrets_of(user: str, password: str) -> Secrets:
    """The hashes to store for a user's password.

    Clients disagree about names and passwords beyond ASCII: the RFC wants Latin-1 where that is
    enough, Java does so for names only, and Python's ``pure-sasl`` never.
    """
    forms = {
        _hash(_encode(user, name), REALM, _encode(password, word)): None
        for name, word in (("utf-8", "utf-8"), ("latin-1", "utf-8"), ("latin-1", "latin-1"))
    }
    return tuple(forms)


def _encode(text: str, encoding: str) -> bytes:
    try:
        return text.encode(encoding)
    except UnicodeEncodeError:
        return text.encode()


def _decode(name: bytes) -> str:
    try:
        return name.decode()
    except UnicodeDecodeError:  # from a client that ignores the charset
        return name.decode("latin-1")


class Exchange:
    """One attempt to authenticate.

    Args:
        random_bytes: unguessable; ``NONCE_BYTES`` of them.

    Attributes:
        user: the name in the response, proved or not.
    """

    __slots__ = ("_is_over", "_nonce", "user")

    def __init__(self, random_bytes: bytes) -> None:
        assert len(random_bytes) == NONCE_BYTES
        self._nonce = b64encode(random_bytes)
        self._is_over = False
        self.user = ""

    def challenge(self) -> bytes:
        return b'realm="%b",nonce="%b",charset=utf-8,algorithm=md5-sess' % (REALM, self._nonce)

    def check(self, response: bytes, find: Callable[[str], Secrets | None]) -> Proof | None:
        """Check the client's only response; None if authentication fails.

        Args:
            response: as received.
            find: returns the secrets of a user, or None.
        """
        if self._is_over:
            return None
        self._is_over = True
        fields = _read_directives(response)
        if fields is None or not self._is_for_us(fields):
            return None
        user = self.user = _decode(fields[b"username"])
        if fields.get(b"authzid", fields[b"username"]) != fields[b"username"]:
            return None  # acting as another user is not supported
        secrets = find(user)
        for secret in secrets or _UNKNOWN_USER:
            key = _session_key(secret, fields)
            expected = _answer(key, fields, b"AUTHENTICATE:")
            if compare_digest(expected, fields[b"response"]) and secrets is not None:
                return Proof(user, b"rspauth=" + _answer(key, fields, b":"), secret)
        return None

    def _is_for_us(self, fields: dict[bytes, bytes]) -> bool:
        """Whether everything needed is there and answers this challenge."""
        return (
            {b"username", b"nonce", b"cnonce", b"nc", b"digest-uri", b"response"} <= fields.keys()
            and compare_digest(fields[b"nonce"], self._nonce)
            and fields.get(b"realm", b"") == REALM
            and fields[b"nc"] == b"00000001"
            and fields[b"digest-uri"].lower() == DIGEST_URI
            and fields.get(b"qop", b"auth") == b"auth"
        )


def _read_directives(response: bytes) -> dict[bytes, bytes] | None:
    """``name=value`` and ``name="value"``, separated by commas; None: malformed or repeated."""
    if len(response) > RESPONSE_BYTES_MAX:
        return None
    found: dict[bytes, bytes] = {}
    at = 0
    while at < len(response):
        match = _DIRECTIVE.match(response, at)
        if match is None or match[1] in found:
            return None
        quoted = match[2]
        found[match[1]] = match[3] if quoted is None else _QUOTED_PAIR.sub(rb"\1", quoted)
        at = match.end()
    return found


def _session_key(secret: bytes, fields: dict[bytes, bytes]) -> bytes:
    """HEX(H(A1)) of the RFC."""
    parts = [secret, fields[b"nonce"], fields[b"cnonce"]]
    if b"authzid" in fields:
        parts.append(fields[b"authzid"])
    return _hex(parts)


def _answer(key: bytes, fields: dict[bytes, bytes], prefix: bytes) -> bytes:
    """The response (prefix ``AUTHENTICATE:``) or what confirms it (prefix ``:``)."""
    request = _hex([prefix + fields[b"digest-uri"]])
    return _hex([key, fields[b"nonce"], fields[b"nc"], fields[b"cnonce"], b"auth", request])


def _hash(*parts: bytes) -> bytes:
    return md5(b":".join(parts), usedforsecurity=False).digest()


def _hex(parts: Iterable[bytes]) -> bytes:
    return _hash(*parts).hex().encode()
