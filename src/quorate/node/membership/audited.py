"""What the leader logs about a request that changes the members or the leader."""

from __future__ import annotations

from typing import Any

from quorate.node.peers.requests import Request

_DETAILS = {
    "change": ("change",),
    "transfer": ("to",),
    "join": ("node_id", "address", "role"),
    "reconfigure": ("joining", "leaving", "members"),
}
_OUTCOMES = {200: "done", 202: "started", 504: "unknown"}
_BY_CHARACTERS_MAX = 1_000


def audit_line(request: Request, code: int) -> dict[str, Any] | None:
    """Who asked for what; None if the request only reads, or was refused."""
    operation = request["ask"]
    if operation not in _DETAILS or code not in _OUTCOMES or request.get("dry_run"):
        return None
    # A node of an older release forwards an operator's request without the name.
    nameless = f"node {request.get('node_id')}" if operation == "join" else "another node"
    return {
        "operation": operation,
        "by": [str(request.get("by") or nameless)[:_BY_CHARACTERS_MAX]],
        "request": {key: request[key] for key in _DETAILS[operation] if request.get(key)},
        "outcome": _OUTCOMES[code],
    }
