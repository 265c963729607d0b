"""Client side of SASL DIGEST-MD5 (RFC 2831), as ZooKeeper uses it.

    client -> nothing      server -> a challenge
    client -> a response   server -> proof that it knows the password too

The password is never sent. The mechanism authenticates but does not protect the connection: use
TLS. The caller does the I/O and supplies the nonce.
"""

import re
from collections.abc import Callable
from functools import partial
from hashlib import md5
from typing import Any, Final, NamedTuple

from quorate.client.core.requests import Request, internal, sasl
from quorate.client.errors import AuthFailed
from quorate.errors import QuorateError, RemoteProtocolError

SERVICE: Final = b"zookeeper/zk-sasl-md5"

_DIRECTIVE: Final = re.compile(rb'([a-z-]+)="?([^",]*)"?')
_COUNT: Final = b"00000001"


class Response(NamedTuple):
    """An answer to a challenge.

    Attributes:
        token: what to send.
        confirmation: the reply expected from a server that knows the password.
    """

    token: bytes
    confirmation: bytes


def respond(
    challenge: bytes, user: str, password: str, nonce: bytes, service: bytes = SERVICE
) -> Response:
    """Compute the response to a server's DIGEST-MD5 challenge.

    ``nonce`` is the client's, and must never be reused. ``service`` is the server's digest URI.

    Raises:
        RemoteProtocolError: it is not a DIGEST-MD5 challenge.
    """
    directives = dict(_DIRECTIVE.findall(challenge))
    if b"nonce" not in directives:
        raise RemoteProtocolError("the service requires a SASL mechanism other than DIGEST-MD5")
    realm, theirs = directives.get(b"realm", b""), directives[b"nonce"]
    secret = md5(b":".join((user.encode(), realm, password.encode())), usedforsecurity=False)
    key = _hex(secret.digest(), theirs, nonce)

    def answer(prefix: bytes) -> bytes:
        return _hex(key, theirs, _COUNT, nonce, b"auth", _hex(prefix + service))

    name = user.encode().replace(b"\\", b"\\\\").replace(b'"', b'\\"')
    token = (
        b'charset=utf-8,username="%b",realm="%b",nonce="%b",nc=%b,cnonce="%b",digest-uri="%b",'
        b"response=%b,qop=auth"
    ) % (name, realm, theirs, _COUNT, nonce, service, answer(b"AUTHENTICATE:"))
    return Response(token, b"rspauth=" + answer(b":"))


def prove(
    credentials: tuple[str, str],
    nonce: bytes,
    send: Callable[[Request[Any]], None],
    done: Callable[[QuorateError | None], None],
) -> None:
    """Run the whole SASL exchange on a connection.

    Args:
        credentials: user and password.
        nonce: the client's random value, which must never be reused.
        send: sends a request ahead of the queue.
        done: called with the error, or with ``None`` once both sides are authenticated.
    """

    def on_challenge(challenge: bytes | QuorateError | None) -> None:
        if isinstance(challenge, QuorateError):
            done(challenge)
            return
        response = respond(challenge or b"", *credentials, nonce)
        send(internal(sasl(response.token), partial(on_confirmation, response.confirmation)))

    def on_confirmation(expected: bytes, answer: bytes | QuorateError | None) -> None:
        if isinstance(answer, QuorateError):
            done(answer)
        elif answer != expected:
            done(AuthFailed("the service does not know the password that it asks for"))
        else:
            done(None)

    send(internal(sasl(b""), on_challenge))


def _hex(*parts: bytes) -> bytes:
    return md5(b":".join(parts), usedforsecurity=False).hexdigest().encode()
