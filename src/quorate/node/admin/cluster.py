"""The ``/cluster`` admin endpoints: status, membership changes and leadership transfer.

    GET  /cluster             the leader's status, through any node
    POST /cluster/change      {"add": [...], "remove": [...], ...}   (``membership/change_json.py``)
    POST /cluster/transfer    {"to": 2}; 0 or absent: the best candidate

Responses are JSON objects with a message in ``words``. Status codes (``membership/api.py``): 200,
202 started, 400, 403, 404, 409 refused, 415, 503 no leader, 504 outcome unknown.

A POST can take over the cluster, and there is no login. So changes are accepted only on a loopback
listener, unless ``--admin-changes`` says otherwise, and only as ``application/json``, which a web
page cannot send cross-origin without a preflight.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.errors import RemoteProtocolError
from quorate.node.peers.requests import Request, decode_object
from quorate.node.settings.units import Address

BODY_BYTES_MAX = 64 << 10
_OPERATIONS = {"/cluster/change": "change", "/cluster/transfer": "transfer"}


def why_not(setting: str, listen: Address) -> str:
    """Why this address refuses changes; empty if it accepts them."""
    if setting == "never":
        return "changes are switched off here (--admin-changes never)"
    if setting == "loopback" and not listen.is_loopback:
        return (
            f"the admin address {listen} is not on loopback, and any host that reaches it could "
            "change the cluster: ask on the node's own machine with --admin-listen "
            "127.0.0.1:PORT, or protect the address and start the node with --admin-changes "
            "always"
        )
    return ""


class ClusterPages:
    """Answers requests below ``/cluster``.

    Args:
        ask: handles a request, forwarding it to the leader if needed.
        refusal: why changes are refused; empty if they are accepted.
    """

    def __init__(self, ask: Callable[[Request], Awaitable[Request]], refusal: str) -> None:
        self._ask = ask
        self._refusal = refusal

    def owns(self, path: str) -> bool:
        """Whether this path is answered here."""
        return path == "/cluster" or path in _OPERATIONS

    def allowed(self, path: str) -> str:
        """The methods of this path, for ``Allow``."""
        return "POST" if path in _OPERATIONS else "GET, HEAD"

    async def answer(self, method: str, path: str, kind: str, body: bytes) -> tuple[int, Request]:
        """Code and content for one request.

        Args:
            method: GET, HEAD or POST.
            path: one that is owned here.
            kind: content type of the body.
            body: at most ``BODY_BYTES_MAX``.
        """
        if path == "/cluster":
            if method not in ("GET", "HEAD"):
                return 405, {"words": "only GET"}
            answer = await self._ask({"ask": "status"})
            shown = answer.get("status")
            return int(answer["code"]), shown if isinstance(shown, dict) else _plain(answer)
        if method != "POST":
            return 405, {"words": "only POST"}
        if self._refusal:
            return 403, {"words": self._refusal}
        if kind.partition(";")[0].strip().lower() != "application/json":
            return 415, {"words": "send the change as application/json"}
        try:
            wanted = decode_object(body) if body else {}
        except RemoteProtocolError as error:
            return 400, {"words": str(error)}
        request: dict[str, Any] = {"ask": _OPERATIONS[path]}
        if path == "/cluster/change":
            request["change"] = wanted
        else:
            request["to"] = wanted.get("to", 0)
        answer = await self._ask(request)
        return int(answer["code"]), _plain(answer)


def _plain(answer: Request) -> Request:
    return {key: value for key, value in answer.items() if key != "code"}


def encode(content: Request) -> bytes:
    """The body of an answer."""
    return json.dumps(content, indent=2, sort_keys=True, default=str).encode() + b"\n"
