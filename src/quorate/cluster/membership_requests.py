"""Requests about the cluster: its status, changes of members, leadership transfer and joins.

Any node accepts them, from operators (``node/admin/cluster.py``) and from other nodes::

    {"ask": "status"}
    {"ask": "change", "change": {...}}                 see ``change_json.py``
    {"ask": "transfer", "to": 2}                       0: the best candidate
    {"ask": "reconfigure", ...}                        a client's; see ``reconfig.py``
    {"ask": "join", ...}                               see ``join_admission.py``
        -> {"code": 202, "words": "...", ...}

Followers forward requests to the leader. A change is answered (202) once it is in the leader's log;
it then proceeds under any leader, and ``status`` shows its progress. Only ``reconfigure`` is
answered on completion.

Codes follow HTTP: 200 done, 202 started, 400 malformed, 404 no such member, 409 refused without
effect (``retry``: it may work later; ``given_up``: new members could not catch up), 412 another
configuration is in force, 503 no leader, 504 outcome unknown.
"""

from quorate.cluster.change_json import parse_change
from quorate.cluster.join_admission import JoinAdmission
from quorate.cluster.local_node import LocalNode
from quorate.cluster.member_changes import RECONFIGURE_SECONDS, MemberChanges, response
from quorate.cluster.reconfig import read_request
from quorate.cluster.steps import Handler, Message, Task, ask, at_once, poll
from quorate.consensus.engine import NO_LEADER, TransferLeadership
from quorate.consensus.member_change import Change, fixed_membership
from quorate.consensus.registry import has_fixed_membership
from quorate.errors import OutcomeUnknown, QuorateError, SettingsError
from quorate.service.controls import ReconfigLines

_HOPS_MAX = 2
_FORWARD_SECONDS = 20.0
_TRANSFER_SECONDS_MIN = 2.0
_AUDITED_KEYS = {
    "change": ("change",),
    "transfer": ("to",),
    "join": ("node_id", "address", "role"),
    "reconfigure": ("joining", "leaving", "members"),
}
_AUDITED_OUTCOMES = {200: "done", 202: "started", 504: "unknown"}
_BY_CHARACTERS_MAX = 1_000


class MembershipRequests:
    """Handles requests at the leader, and forwards them elsewhere."""

    def __init__(self, node: LocalNode, changes: MemberChanges) -> None:
        self._node = node
        self._changes = changes
        self._handlers: dict[str, Handler] = {
            "status": lambda _: at_once(response(200, "the leader's status", status=node.status())),
            "change": self._change,
            "transfer": self._transfer,
            "join": JoinAdmission(node, changes).answer,
            "reconfigure": self._reconfigure,
        }

    def answer(self, request: Message) -> Task[Message]:
        """Handle a request here or at the leader; a malformed one gets 400, not an exception."""
        own, hops, operation = self._node.own, request.get("hops", 0), request.get("ask")
        if not isinstance(hops, int) or hops < 0:
            return response(400, "a malformed request")
        if not isinstance(operation, str) or operation not in self._handlers:
            return response(400, "an unknown request")
        if reason := self._why_misdirected(request):
            return response(503, reason)
        if has_fixed_membership(own.engine) and operation in ("change", "reconfigure", "join"):
            return response(409, fixed_membership(own.engine))  # final, unlike an engine's refusal
        leader = self._node.engine().leader
        if leader != own.node_id:
            return (yield from self._forward(leader, request, hops))
        try:
            answer = yield from self._handlers[operation](request)
        except SettingsError as error:
            return response(400, str(error))
        if line := audit_line(request, answer["code"]):
            self._node.audit(line)
        return answer

    def _why_misdirected(self, request: Message) -> str:
        """Why a forwarded request is not for this cluster; empty if it is."""
        own = self._node.own
        if request.get("for_cluster", own.cluster_id) == own.cluster_id:
            return ""
        return f"the leader's address now belongs to a node of cluster {own.cluster_id[:8]}"

    def _forward(self, leader: int, request: Message, hops: int) -> Task[Message]:
        if leader == NO_LEADER:
            return response(
                503, "no leader is known here: no quorum is reached, or an election is in progress"
            )
        address = self._node.links.address_of(leader) or self._node.addresses().get(leader)
        if address is None or hops >= _HOPS_MAX:
            return response(
                503, f"node {leader} leads, but is unreachable from here; ask it directly"
            )
        seconds = _FORWARD_SECONDS + (RECONFIGURE_SECONDS if request["ask"] == "reconfigure" else 0)
        forwarded = {**request, "hops": hops + 1, "for_cluster": self._node.own.cluster_id}
        try:
            _, answer = yield from ask(str(address), self._node.own, forwarded, seconds)
        except OutcomeUnknown as error:
            return response(504, f"node {leader} leads, but {error}; check the status first")
        except QuorateError as error:
            return response(503, f"node {leader} leads, but {error}")
        if not isinstance(answer.get("code"), int):
            return response(504, f"node {leader} leads, but its answer is malformed")
        return answer

    # ---- at the leader -------------------------------------------------------------------------

    def _change(self, request: Message) -> Task[Message]:
        change, configuration = parse_change(request.get("change")), self._node.configuration()
        named = {*change.remove, *change.promote, *change.demote}
        named |= {node for node, _ in (*change.priorities, *change.addresses)}
        unknown = named - {*configuration.members, *(new.node_id for new in change.add)}
        if unknown and not configuration.is_changing and self._node.can_commit():
            return response(404, f"node {min(unknown)} is not a member")
        if reason := self._why_not_these_ids(change):
            return response(409, reason)
        return (yield from self._changes.submit(change))

    def _reconfigure(self, request: Message) -> Task[Message]:
        """Run a client's ``reconfig`` and answer on completion."""
        asked, membership = read_request(request), self._node.engine().membership
        configuration, index = self._node.configuration(), membership.index
        if configuration.is_changing or not membership.is_committed:
            return response(409, "another change is in progress", retry=True)
        if asked.version not in (-1, index):
            return response(412, f"configuration {index} is in force, not {asked.version}")
        change = asked.change(configuration)
        if change == Change():
            return response(200, "nothing is to be changed", index=index)
        if reason := self._why_not_these_ids(change):
            return response(409, reason)
        self._node.control(ReconfigLines(asked.lines))
        answer = yield from self._changes.submit(change, until_done=True)
        if answer["code"] == 409:
            self._node.control(ReconfigLines(()))
        return answer

    def _why_not_these_ids(self, change: Change) -> str:
        """Why an operator or client cannot add these node ids; empty if they are free.

        Only the node itself can show that it has the directory that owns a used id.
        """
        members = self._node.configuration().members
        for node in (new.node_id for new in change.add if new.node_id not in members):
            if self._node.is_id_used(node):
                return (
                    f"node id {node} was used before, and ids are never used twice: choose another "
                    "one. If it is a node whose change was given up, start it with --join: it asks "
                    "for itself"
                )
        return ""

    def _transfer(self, request: Message) -> Task[Message]:
        local, to, own = self._node, request.get("to", 0), self._node.own.node_id
        if not isinstance(to, int) or isinstance(to, bool) or to < 0:
            return response(400, '"to" is a node id, or 0 for the best')
        if to == own:
            return response(200, f"node {to} leads already", leader=to)
        if to and not local.configuration().may_lead(to):
            if (role := local.configuration().role(to)) == "none":
                return response(404, f"node {to} is not a member")
            return response(409, f"node {to} is a {role} and cannot lead")
        if to and not any(peer.node_id == to and peer.is_active for peer in local.engine().peers):
            return response(409, f"node {to} does not answer at present", retry=True)
        local.control(TransferLeadership(to))
        seconds = max(_TRANSFER_SECONDS_MIN, local.election_timeout_ms * 4 / 1000)
        if not (yield from poll(lambda: local.engine().leader not in (NO_LEADER, own), seconds)):
            who = f"node {to} is not" if to else "no other voter is"
            return response(409, f"transfer failed: {who} up to date and reachable", retry=True)
        leader = local.engine().leader
        return response(200, f"node {leader} leads now", leader=leader)


def audit_line(request: Message, code: int) -> Message | None:
    """Who asked for what; None if the request only reads, or was refused."""
    operation = request["ask"]
    if operation not in _AUDITED_KEYS or code not in _AUDITED_OUTCOMES or request.get("dry_run"):
        return None
    nameless = f"node {request.get('node_id')}" if operation == "join" else "another node"
    return {
        "operation": operation,
        "by": [str(request.get("by") or nameless)[:_BY_CHARACTERS_MAX]],
        "request": {key: request[key] for key in _AUDITED_KEYS[operation] if request.get(key)},
        "outcome": _AUDITED_OUTCOMES[code],
    }
