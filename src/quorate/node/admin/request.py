"""What an admin page receives and returns."""

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias


@dataclass(frozen=True, slots=True)
class AdminRequest:
    """A request that the access rule has admitted.

    Attributes:
        method: such as ``GET``.
        target: path and query.
        caller: who asks, for the audit log, such as ``token ops from 10.0.0.7``.
        content_type: of the body.
        body: at most 64 KiB.
        hides_paths: the access policy is enabled, and the caller is no operator.
    """

    method: str
    target: str
    caller: str = ""
    content_type: str = ""
    body: bytes = b""
    hides_paths: bool = False

    @property
    def path(self) -> str:
        """The target without its query."""
        return self.target.partition("?")[0]


Answer: TypeAlias = tuple[int, str, bytes]
"""Status code, content type and body."""

Page: TypeAlias = Callable[[AdminRequest], Answer | Awaitable[Answer]]
"""A function or a coroutine function. A coroutine has 30 seconds, and a GET may be cancelled."""


def json_answer(code: int, content: Mapping[str, Any]) -> Answer:
    """An answer with a JSON object."""
    return code, "application/json", indented_json(content, sort_keys=True) + b"\n"


def indented_json(content: Mapping[str, Any], *, sort_keys: bool) -> bytes:
    """As ``json.dumps`` indents it, which would leave a reference cycle of 30 objects each time."""
    plain = json.loads(json.dumps(content, sort_keys=sort_keys, default=str))
    return _indented(plain, "\n").encode()


def _indented(value: object, margin: str) -> str:
    inner = margin + "  "
    if isinstance(value, dict) and value:
        items = [f"{inner}{json.dumps(key)}: {_indented(it, inner)}" for key, it in value.items()]
        return f"{{{','.join(items)}{margin}}}"
    if isinstance(value, list) and value:
        return f"[{','.join([inner + _indented(it, inner) for it in value])}{margin}]"
    return str(value) if type(value) is int else json.dumps(value)
