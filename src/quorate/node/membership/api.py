"""The membership API: cluster status, membership changes, leadership transfer and joins.

Any node accepts requests, from operators (``admin/cluster.py``) and from other nodes
(``peers/requests.py``)::

    {"ask": "status"}
    {"ask": "change", "change": {...}}                 see ``parse_change``
    {"ask": "transfer", "to": 2}                       0: the best candidate
    {"ask": "reconfigure", ...}                        a client's; see ``reconfig_outcome.py``
    {"ask": "join", "node_id": 4, "address": "HOST:PORT", "directory_id": "...", "incarnation": 1,
     "cluster_id": "...", "role": "voter", "dry_run": false, "level": 1}
        -> {"code": 202, "words": "...", ...}

A dry run for a new directory (incarnation 0) also returns its ``first_incarnation`` and
``files_id``, which must be equal on nodes that exchange snapshots. Older releases neither send nor
expect these. With ``"node_id": "auto"`` the leader reserves a fresh id and returns it with them.
A node that joins at the address of a dead member replaces it (``cluster/seats.py``).

Followers forward requests to the leader. A change is answered (202) once it is in the leader's log;
it then proceeds under any leader, and ``status`` shows its progress. Only ``reconfigure`` is
answered on completion. The engine decides the outcome. This module adds what the engine cannot
know, which directory owns a node id (``cluster/node_ids.py``), and logs that while leading.

Codes follow HTTP: 200 done, 202 started, 400 malformed, 404 no such member, 409 refused without
effect (``retry``: it may work later; ``given_up``: new members could not catch up), 412 another
configuration is in force, 503 no leader, 504 outcome unknown.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Protocol

from quorate.cluster.addresses import Address, addresses_of, parse_address
from quorate.cluster.incarnations import INCARNATION_MAX, era_of, first_incarnation
from quorate.cluster.node_ids import Claim, MemberRows, is_free, judge_claim
from quorate.cluster.seats import ANY_ID, NO_ID, Seat, check_seat, fresh_id
from quorate.consensus.change import Change, ChangeRefused, fixed_membership, requested
from quorate.consensus.engine import (
    ChangeMembership,
    ChangeOutcome,
    MembershipAnswer,
    TransferLeadership,
)
from quorate.consensus.membership import Configuration
from quorate.consensus.registry import has_fixed_membership
from quorate.errors import OutcomeUnknown, QuorateError, SettingsError
from quorate.events import CHANGE_ANSWERED, REPLACING
from quorate.node.membership.audited import audit_line
from quorate.node.membership.change_json import parse_change
from quorate.node.membership.reconfig_outcome import read_request
from quorate.node.peers.requests import Request, Secured, ask, in_the_clear
from quorate.protocol.peer import Hello
from quorate.replication.controls import NoteIncarnation
from quorate.service.controls import Control, ReconfigLines

_HOPS_MAX = 2
_FORWARD_SECONDS = 20.0
_CHANGE_SECONDS = 15.0
_RECONFIGURE_SECONDS = 50.0  # new members catch up
_TRANSFER_SECONDS_MIN = 2.0
_POLL_SECONDS = 0.002
_NOTE_SECONDS = 5.0
_CHECK_SECONDS = 0.25
_WAITING_MAX = 64


class Server(Protocol):
    """The server methods that this module uses."""

    def status(self) -> dict[str, Any]:
        """The server's status."""

    def health(self) -> dict[str, Any]:
        """The cheap part of the status: leadership and members."""

    def incarnation_of(self, node: int) -> int:
        """The newest incarnation under a node id that the log knows; 0: none."""

    def control(self, event: Control) -> None:
        """Pass a rare input to the server."""

    def configuration(self) -> Configuration:
        """The current configuration."""

    def why_not_level(self, level_max: int, who: str) -> str:
        """Why a node that can apply this feature level at most cannot take part."""


class MembershipApi:
    """Handles membership requests, or forwards them to the leader.

    Args:
        server: the pure server.
        wake: schedules a turn.
        own: this node's hello.
        founders: addresses of members that the configuration does not name, from before
            configurations carried addresses.
        directory_of: the directory id last seen for a node id, if any.
        linked_at: the address of the established link to a node, which may have moved.
        status: the node's status, for ``status``.
        election_timeout_ms: scales the timeout of a leadership transfer.
        secured: adds TLS to peer requests, if configured.
        files_id: in the headers of this node's files, in hex; the cluster id, unless the cluster
            was recovered or restored.
        log_request: is told, on the leader, who changed the members or the leader.
    """

    def __init__(
        self,
        *,
        server: Server,
        wake: Callable[[], None],
        own: Hello,
        founders: dict[int, Address],
        directory_of: Callable[[int], bytes | None],
        linked_at: Callable[[int], Address | None] = lambda _: None,
        status: Callable[[], dict[str, Any]],
        election_timeout_ms: int,
        secured: Secured = in_the_clear,
        files_id: str = "",
        log_request: Callable[[dict[str, Any]], None] = lambda _: None,
    ) -> None:
        self._server = server
        self._wake = wake
        self._log_request = log_request
        self._own = own
        self._era = era_of(own.incarnation)
        self._files_id = files_id or own.cluster_id
        self._founders = founders
        self._directory_of = directory_of
        self._linked_at = linked_at
        self._status = status
        self._secured = secured
        self._transfer_seconds = max(_TRANSFER_SECONDS_MIN, election_timeout_ms * 4 / 1000)
        self._tokens = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[MembershipAnswer]] = {}
        self._until_done: set[int] = set()  # tokens answered only on completion
        self._rows = MemberRows(self._era, own.node_id, server.configuration())
        self._timer: asyncio.TimerHandle | None = None
        self._admission = asyncio.Lock()  # serialises joins: two may claim the same id

    # ---- from the driver -----------------------------------------------------------------------

    def answered(self, answer: MembershipAnswer) -> None:
        """Deliver the server's answer to the waiting request."""
        assert isinstance(answer.token, int)
        words = f": {answer.reason}" if answer.reason else ""
        CHANGE_ANSWERED.log(outcome=answer.outcome.value, words=words)
        if answer.outcome is ChangeOutcome.ACCEPTED and answer.token in self._until_done:
            return
        waiting = self._waiting.pop(answer.token, None)
        if waiting is not None and not waiting.done():
            waiting.set_result(answer)

    def configured(self, configuration: Configuration) -> None:
        """Adopt a new configuration."""
        self._rows.configured(configuration)
        self._check_rows()

    def started(self, node: int, incarnation: int) -> None:
        """Record the incarnation of a peer that has connected."""
        self._rows.started(node, incarnation)
        self._check_rows()

    def _check_rows(self) -> None:
        """If leading, append the node id records that the log lacks.

        Repeats until they are applied, because a leader may lose uncommitted entries.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        missing = self._rows.missing(self._server.incarnation_of)
        if not missing:
            return
        page = self._server.health()
        if self._leads(page) and page["configuration_committed"]:
            informed = [member["node_id"] for member in page["members"]]
            for node, incarnation in self._rows.writable(missing, informed).items():
                self._server.control(NoteIncarnation(node, incarnation))
            self._wake()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(_CHECK_SECONDS, self._check_rows)

    def _leads(self, page: dict[str, Any]) -> bool:
        """Whether this node leads, and has applied all that was decided before."""
        return bool(page["leader"] == self._own.node_id and page["serving"])

    # ---- requests ------------------------------------------------------------------------------

    async def answer(self, request: Request) -> Request:
        """Handle a request here or at the leader; a malformed one gets 400, not an exception."""
        try:
            hops, operation = request.get("hops", 0), request.get("ask")
            if not isinstance(hops, int) or hops < 0:
                return _response(400, "a malformed request")
            if not isinstance(operation, str) or operation not in _OPERATIONS:
                return _response(400, "an unknown request")
            engine = self._own.engine
            if has_fixed_membership(engine) and operation in ("change", "reconfigure", "join"):
                return _response(409, fixed_membership(engine))  # final, unlike an engine's refusal
            leader = int(self._server.status()["leader"])
            if leader == self._own.node_id:
                answer = await _OPERATIONS[operation](self, request)
                if line := audit_line(request, answer["code"]):
                    self._log_request(line)
                return answer
            return await self._pass_on(leader, request, hops)
        except SettingsError as error:
            return _response(400, str(error))

    async def _pass_on(self, leader: int, request: Request, hops: int) -> Request:
        if not leader:
            return _response(
                503, "no leader is known here: no quorum is reached, or an election is in progress"
            )
        address = self._linked_at(leader) or self.addresses().get(leader)
        if address is None or hops >= _HOPS_MAX:
            return _response(
                503, f"node {leader} leads, but is unreachable from here; ask it directly"
            )
        try:
            _, answer = await ask(
                address,
                self._own,
                {**request, "hops": hops + 1},
                _FORWARD_SECONDS + (_RECONFIGURE_SECONDS if request["ask"] == "reconfigure" else 0),
                self._secured,
            )
        except OutcomeUnknown as error:
            return _response(504, f"node {leader} leads, but {error}; check the status first")
        except QuorateError as error:
            return _response(503, f"node {leader} leads, but {error}")
        if not isinstance(answer.get("code"), int):
            return _response(504, f"node {leader} leads, but its answer is malformed")
        return answer

    def addresses(self) -> dict[int, Address]:
        """Where members are dialled."""
        return {**self._founders, **addresses_of(self._server.configuration())}

    def _member_addresses(self) -> dict[int, Address]:
        """Like ``addresses``, without founders that have left."""
        members = self._server.configuration().members
        return {node: address for node, address in self.addresses().items() if node in members}

    # ---- at the leader -------------------------------------------------------------------------

    async def _show(self, request: Request) -> Request:  # noqa: ARG002 - handler signature
        return {**_response(200, "the leader's status"), "status": self._status()}

    async def _change(self, request: Request) -> Request:
        change, configuration = parse_change(request.get("change")), self._server.configuration()
        named = {*change.remove, *change.promote, *change.demote}
        named |= {node for node, _ in (*change.priorities, *change.addresses)}
        unknown = named - {*configuration.members, *(new.node_id for new in change.add)}
        if unknown and not configuration.is_changing and self._server.status()["serving"]:
            return _response(404, f"node {min(unknown)} is not a member")
        if words := self._used(change):
            return _response(409, words)
        return await self._carry_out(change)

    async def _reconfigure(self, request: Request) -> Request:
        """Run a client's ``reconfig`` and answer on completion."""
        asked, status = read_request(request), self._server.status()
        configuration, index = self._server.configuration(), status["configuration_index"]
        if configuration.is_changing or not status["configuration_committed"]:
            return {**_response(409, "another change is in progress"), "retry": True}
        if asked.version not in (-1, index):
            return _response(412, f"configuration {index} is in force, not {asked.version}")
        change = asked.change(configuration)
        if change == Change():
            return {**_response(200, "nothing is to be changed"), "index": index}
        if words := self._used(change):
            return _response(409, words)
        self._server.control(ReconfigLines(asked.lines))
        answer = await self._carry_out(change, until_done=True)
        if answer["code"] == 409:
            self._server.control(ReconfigLines(()))
        return answer

    async def _carry_out(self, change: Change, *, until_done: bool = False) -> Request:
        """Validate a change and submit it to the engine.

        After validation the engine's refusals are temporary: another change or a leadership
        transfer is in progress. One change is allowed during another: removing a new member that is
        still catching up cancels its addition.
        """
        configuration = self._server.configuration()
        if not configuration.is_changing:
            try:
                requested(configuration, change)
            except ChangeRefused as refused:
                return _response(409, str(refused))
        if not self._server.status()["serving"]:
            return _response(503, _NOT_ESTABLISHED)
        if len(self._waiting) >= _WAITING_MAX:
            return {**_response(409, "too many concurrent change requests"), "retry": True}
        if words := self._unreachable(change):
            return _response(409, words)
        token = next(self._tokens)
        waiting = self._waiting[token] = asyncio.get_running_loop().create_future()
        if until_done:
            self._until_done.add(token)
        self._server.control(ChangeMembership(token, self._with_addresses(change)))
        self._wake()
        try:
            async with asyncio.timeout(_RECONFIGURE_SECONDS if until_done else _CHANGE_SECONDS):
                return _outcome(await waiting)
        except TimeoutError:
            return _response(504, "the change is submitted but undecided; check the status")
        finally:
            self._waiting.pop(token, None)
            self._until_done.discard(token)

    def _unreachable(self, change: Change) -> str:
        """Why a change would make a cluster whose nodes cannot dial each other, or nothing."""
        known = self._member_addresses()
        for new in change.add:
            if not new.address:
                continue  # its address is learnt when it dials us
            for node, address in known.items():
                if str(address) == new.address and node not in change.remove:
                    return f"address {new.address} belongs to node {node}"
                if parse_address(new.address).is_loopback and not address.is_loopback:
                    return (
                        f"{new.address} is reached from its own machine only, and node {node} is "
                        f"at {address}: give the address that others dial (--peer-address)"
                    )
        if change.add and not self._own.address:
            return (
                f"node {self._own.node_id} was started alone and listens for no other node: "
                "restart it with --peer-listen HOST:PORT first"
            )
        return ""

    def _with_addresses(self, change: Change) -> Change:
        """Add the founders' addresses that the configuration lacks."""
        configuration, own = self._server.configuration(), self._own.node_id
        if not change.add:
            return change
        known = {node: str(address) for node, address in self._founders.items()}
        known = {node: known[node] for node in known if configuration.address(node) is None}
        if configuration.members == (own,):
            known[own] = self._own.address  # a single node: only it knows its address
        known.update(change.addresses)
        staying = set(configuration.members) - set(change.remove)
        missing = [
            (node, text)
            for node, text in sorted(known.items())
            if node in staying and configuration.address(node) != text
        ]
        return replace(change, addresses=tuple(missing))

    async def _transfer(self, request: Request) -> Request:
        to, status = request.get("to", 0), self._server.status()
        own = self._own.node_id
        if not isinstance(to, int) or isinstance(to, bool) or to < 0:
            return _response(400, '"to" is a node id, or 0 for the best')
        if to == own:
            return {**_response(200, f"node {to} leads already"), "leader": to}
        configuration = self._server.configuration()
        if to and not configuration.may_lead(to):
            role = configuration.role(to)
            code = 404 if role == "none" else 409
            what = "not a member" if role == "none" else f"a {role} and cannot lead"
            return _response(code, f"node {to} is {what}")
        active = {member["node_id"]: member["active"] for member in status["members"]}
        if to and not active.get(to):
            return {**_response(409, f"node {to} does not answer at present"), "retry": True}
        self._server.control(TransferLeadership(to))
        self._wake()
        leader = await self._wait_for_other_leader()
        if not leader:
            return {
                **_response(409, "transfer failed: no other voter is up to date and reachable"),
                "retry": True,
            }
        return {**_response(200, f"node {leader} leads now"), "leader": leader}

    async def _wait_for_other_leader(self) -> int:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._transfer_seconds
        while loop.time() < deadline:
            leader = int(self._server.status()["leader"])
            if leader not in (0, self._own.node_id):
                return leader
            await asyncio.sleep(_POLL_SECONDS)
        return 0

    async def _join(self, request: Request) -> Request:
        """Add a node at its own request; idempotent."""
        is_asking_only = bool(request.get("dry_run"))
        if not is_asking_only and request.get("cluster_id") != self._own.cluster_id:
            return _response(409, f"this is cluster {self._own.cluster_id[:8]}, not the node's")
        directory, incarnation = _directory(request.get("directory_id")), _incarnation(request)
        level = request.get("level")  # releases without feature levels say none
        who = f"node {request.get('node_id')}"
        if words := self._server.why_not_level(level if isinstance(level, int) else 0, who):
            return _response(409, words)
        member = {key: request.get(key) for key in ("node_id", "address", "role")}
        wants_id = member["node_id"] == ANY_ID and not is_asking_only
        change = parse_change({"add": [(member | {"node_id": NO_ID}) if wants_id else member]})
        if not self._leads(self._server.status()):
            return _response(503, _NOT_ESTABLISHED)
        if wants_id:
            async with self._admission:
                return await self._reserve_id(change, directory)
        if is_asking_only:
            if refusal := self._refusal(change, directory, incarnation):
                return refusal | self._absence(change)
            answer = _response(200, f"node {change.add[0].node_id} may join")
            answer |= self._absence(change)
            if not incarnation:
                answer["first_incarnation"] = first_incarnation(self._era, directory)
                answer["files_id"] = self._files_id
            return answer
        async with self._admission:
            return await self._admit(change, directory, incarnation)

    async def _reserve_id(self, change: Change, directory: bytes) -> Request:
        """Choose an id for a new directory, and log whose it is; that takes a quorum."""
        node = fresh_id(
            self._server.configuration().members,
            lambda node: self._was_used(node) or self._directory_of(node) is not None,
        )
        change = Change(add=(change.add[0]._replace(node_id=node),))
        if refusal := self._refusal(change, directory, 0):
            return refusal
        first = first_incarnation(self._era, directory)
        if not await self._noted(node, first - 1) or self._server.incarnation_of(node) >= first:
            return _response(503, f"the claim to node id {node} is not committed; ask again")
        answer = _response(200, f"node id {node} is reserved")
        return {**answer, "node_id": node, "first_incarnation": first, "files_id": self._files_id}

    async def _admit(self, change: Change, directory: bytes, incarnation: int | None) -> Request:
        """Log the owner of the node id, then add the node unless it is already a member."""
        node = change.add[0].node_id
        if refusal := self._refusal(change, directory, incarnation):
            return refusal
        if incarnation and not await self._noted(node, incarnation - 1):
            return _response(503, f"the claim to node id {node} is not committed yet; ask again")
        configuration = self._server.configuration()
        if node in configuration.members:
            return _response(200, f"node {node} is a member ({configuration.role(node)})")
        seat = self._seat(change)  # again: its holder may have come back meanwhile
        if seat.refusal:
            return {**_response(409, seat.refusal), "retry": True}
        answer = await self._carry_out(replace(change, remove=seat.replaces))
        for old in seat.replaces if answer["code"] in (200, 202) else ():
            REPLACING.log(new=node, old=old, address=change.add[0].address)
        return answer

    def _absence(self, change: Change) -> Request:
        """``absent_at``: the index of the committed configuration, if that lacks the node."""
        page, members = self._server.status(), self._server.configuration().members
        if change.add[0].node_id in members or not page["configuration_committed"]:
            return {}
        return {"absent_at": page["configuration_index"]}

    def _seat(self, change: Change) -> Seat:
        """Whom a joining node would replace, or why it may not."""
        own, addresses = self._own.node_id, self._member_addresses()
        followers = self._server.status()["members"]
        return check_seat(
            change.add[0],
            self._server.configuration(),
            {node: str(address) for node, address in addresses.items()},
            answering=[own, *(each["node_id"] for each in followers if each["active"])],
            linked=[own, *(node for node in addresses if self._linked_at(node))],
        )

    def _refusal(self, change: Change, directory: bytes, incarnation: int | None) -> Request | None:
        """The answer to a node that may not join; None if it may."""
        node = change.add[0].node_id
        is_member = node in self._server.configuration().members
        if words := self._objection(change, directory, incarnation):
            return {**_response(409, words), "is_id_used": self._was_used(node)}
        seat = self._seat(change)
        if seat.refusal:
            return {**_response(409, seat.refusal), "retry": seat.is_temporary}
        words = "" if is_member else self._unreachable(replace(change, remove=seat.replaces))
        return _response(409, words) if words else None

    def _objection(self, change: Change, directory: bytes, incarnation: int | None) -> str:
        """Why this directory may not be the member that the change names, or nothing."""
        (new,), configuration = change.add, self._server.configuration()
        node = new.node_id
        met = self._directory_of(node)
        if node == self._own.node_id:
            met = bytes.fromhex(self._own.directory_id)
        is_member, known = node in configuration.members, configuration.address(node)
        if is_member and known != new.address and met in (None, directory):
            return f"node id {node} belongs to the member at {known}: {_ANOTHER}"
        if incarnation is None and self._files_id != self._own.cluster_id:
            return _OLD_RELEASE
        claim = judge_claim(
            self._server.incarnation_of(node),
            self._era,
            incarnation,
            is_known=None if met is None else met == directory,
            has_left=self._rows.has_left(node),
        )
        if claim is Claim.GRANTED:
            return ""
        if is_member:
            return _LOST.format(node=node)
        return (_USED if claim is Claim.USED else _CLOSED).format(node=node)

    def _used(self, change: Change) -> str:
        """Why an operator or client cannot add these node ids; empty if they are free.

        Only the node itself can show that it has the directory that owns a used id.
        """
        members = self._server.configuration().members
        for node in (new.node_id for new in change.add if new.node_id not in members):
            if self._was_used(node):
                return _USED_BY_HAND.format(node=node)
        return ""

    def _was_used(self, node: int) -> bool:
        return self._rows.has_left(node) or not is_free(
            self._server.incarnation_of(node), self._era
        )

    async def _noted(self, node: int, incarnation: int) -> bool:
        """Log that an incarnation was in use; False if that is not applied in time."""
        if node == self._own.node_id:
            return True  # its own batches say so
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _NOTE_SECONDS
        if self._server.incarnation_of(node) < incarnation:
            self._server.control(NoteIncarnation(node, incarnation))
            self._wake()
        while self._server.incarnation_of(node) < incarnation:
            if loop.time() > deadline:
                return False
            await asyncio.sleep(_POLL_SECONDS)
        return True


_NOT_ESTABLISHED = "the leader is not established yet; ask again in a moment"
_ANOTHER = "choose another --id"
_LOST = (
    "node id {node} belongs to a member with another data directory. If this is that node and its "
    "disk was lost or wiped: it must not come back under its old id, because it has forgotten "
    "what it promised; run `quorate cluster remove {node}`, then let it join with a new --id. If "
    "it is another node: " + _ANOTHER
)
_USED = (
    "node id {node} was used before, with another data directory; ids are never used twice, "
    "because others may remember what the old node promised: " + _ANOTHER
)
_CLOSED = (
    "node id {node} belongs to a member that was removed; ids are never used twice, because "
    "others may remember what the old node promised: start with an empty data directory and "
    + _ANOTHER
)
_USED_BY_HAND = (
    "node id {node} was used before, and ids are never used twice: choose another one. If it is a "
    "node whose change was given up, start it with --join: it asks for itself"
)
_OLD_RELEASE = (
    "this cluster was recovered or restored, and the release of the node that wants to join cannot "
    "read its snapshots: start the node with the release of the cluster's members"
)


def _incarnation(request: Request) -> int | None:
    """The requester's incarnation: 0 for a new directory, None from an older release."""
    found = request.get("incarnation")
    if found is None:
        return None
    if not isinstance(found, int) or isinstance(found, bool) or not 0 <= found <= INCARNATION_MAX:
        raise SettingsError("a malformed incarnation")
    return found


def _directory(text: object) -> bytes:
    try:
        found = bytes.fromhex(str(text))
    except ValueError:
        found = b""
    if len(found) != 16:
        raise SettingsError("a malformed directory id")
    return found


def _outcome(answer: MembershipAnswer) -> Request:
    """Convert the engine's answer to a response."""
    match answer.outcome:
        case ChangeOutcome.ACCEPTED:
            return {**_response(202, "the change is in progress"), "index": answer.index}
        case ChangeOutcome.DONE:
            return {**_response(200, "done"), "index": answer.index}
        case ChangeOutcome.UNKNOWN:
            return _response(504, f"it may or may not happen: {answer.reason}; check the status")
        case ChangeOutcome.REFUSED:
            return {**_response(409, answer.reason), "retry": True}
        case ChangeOutcome.GIVEN_UP:
            return {**_response(409, answer.reason), "given_up": True}


def _response(code: int, words: str) -> Request:
    return {"code": code, "words": words}


_OPERATIONS = {
    "status": MembershipApi._show,  # noqa: SLF001 - this module's own
    "change": MembershipApi._change,  # noqa: SLF001
    "transfer": MembershipApi._transfer,  # noqa: SLF001
    "join": MembershipApi._join,  # noqa: SLF001
    "reconfigure": MembershipApi._reconfigure,  # noqa: SLF001
}
