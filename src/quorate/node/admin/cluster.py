"""The ``/cluster`` admin endpoints: status, membership changes and leadership transfer.

    GET  /cluster             the leader's status, through any node
    POST /cluster/change      {"add": [...], "remove": [...], ...}   (``change_json.py``)
    POST /cluster/transfer    {"to": 2}; 0 or absent: the best candidate

Responses are JSON objects with a message in ``words``. Status codes (``cluster/``): 200,
202 started, 400, 404, 409 refused, 415, 503 no leader, 504 outcome unknown.

``access.py`` decides who may ask. Changes are taken only as ``application/json``, which a web page
cannot send cross-origin without a preflight.
"""

from collections.abc import Awaitable, Callable

from quorate.errors import RemoteProtocolError
from quorate.node.admin.request import AdminRequest, Answer, json_answer
from quorate.node.peers.requests import Request, decode_object

OPERATIONS = {"/cluster/change": "change", "/cluster/transfer": "transfer"}


class ClusterPages:
    """Answers requests below ``/cluster``.

    Args:
        ask: handles a request, forwarding it to the leader if needed.
    """

    def __init__(self, ask: Callable[[Request], Awaitable[Request]]) -> None:
        self._ask = ask

    async def answer(self, request: AdminRequest) -> Answer:
        """Answer for ``/cluster`` or one of ``OPERATIONS``."""
        answer = dict(await (self._change if request.path in OPERATIONS else self._show)(request))
        code, status = int(answer.pop("code")), answer.get("status")
        return json_answer(code, status if isinstance(status, dict) else answer)

    async def _show(self, request: AdminRequest) -> Request:
        if request.method not in ("GET", "HEAD"):
            return {"code": 405, "words": "only GET"}
        return await self._ask({"ask": "status"})

    async def _change(self, request: AdminRequest) -> Request:
        if request.method != "POST":
            return {"code": 405, "words": "only POST"}
        if request.content_type.partition(";")[0].strip().lower() != "application/json":
            return {"code": 415, "words": "send the change as application/json"}
        try:
            wanted = decode_object(request.body) if request.body else {}
        except RemoteProtocolError as error:
            return {"code": 400, "words": str(error)}
        operation = OPERATIONS[request.path]
        details = {"change": wanted} if operation == "change" else {"to": wanted.get("to", 0)}
        return await self._ask({"ask": operation, "by": request.caller, **details})
