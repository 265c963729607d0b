"""``--id auto``: gives an empty directory a cluster and an id, and notices a missed removal.

``cluster/seats.py`` has the rules; this module adds disk, network and time. It runs before the
rest of the node, and waits for as long as it takes.
"""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import replace
from typing import TYPE_CHECKING

from quorate.cluster.addresses import parse_address
from quorate.cluster.node_ids import settled_members
from quorate.cluster.seats import ANY_ID, NO_ID, Choice, Step, choose_step, shows_removal
from quorate.errors import DiskFailed, WrongDirectory
from quorate.events import SEAT_WAITS
from quorate.node.bootstrap import begin_again, check_may_begin
from quorate.node.founding import CALL_SECONDS, asked, found
from quorate.node.listeners.early import answering
from quorate.node.membership.joining import (
    ask_any_member,
    begin_as_joiner,
    join_request,
    read_permission,
)
from quorate.node.peers.requests import Request
from quorate.node.removed_directory import has_been_member, save_ticket
from quorate.node.security.security import PeerSecurity
from quorate.node.settings.node_settings import NodeSettings, cluster_text
from quorate.protocol.peer import Hello
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity, load_identity, prepare_founder

if TYPE_CHECKING:
    from quorate.node.node import Node

_PAUSE_SECONDS = 0.5
_READY_POLL_SECONDS = 0.05
_DOUBT_SECONDS = 3.0
_OLD_LEADER = (
    "the leader runs a release that cannot choose an id: upgrade it, or move leadership to a node "
    "of this release (`quorate cluster transfer`)"
)


async def take_seat(settings: NodeSettings, disk: Disk, security: PeerSecurity) -> Identity:
    """Found or join a cluster with a directory that belongs to none; return its identity.

    Raises:
        WrongDirectory: ``--empty-data`` forbids it.
        DiskFailed: the directory cannot be written.
        OSError: the peer address cannot be bound.
    """
    check_may_begin(settings, load_identity(disk))
    seeker = _Seeker(settings, disk, security)
    while True:
        if (identity := await seeker.join_unless_founder()) is not None:
            return identity
        founders, node_id = settings.cluster, settings.founder_id
        text = cluster_text(founders)
        identity = prepare_founder(disk, load_identity(disk), node_id, text, secrets.token_bytes)
        bootstrap = begin_again(replace(settings, node_id=node_id), identity)
        try:
            return await found(disk, identity, founders, bootstrap, security)
        except WrongDirectory:
            seeker.give_up_founding()


class _Seeker:
    """Asks the addresses in the settings until there is something to do."""

    def __init__(self, settings: NodeSettings, disk: Disk, security: PeerSecurity) -> None:
        self._settings = settings
        self._disk = disk
        self._security = security
        address = str(settings.peer_address)
        self._own = Hello("", NO_ID, secrets.token_hex(16), 0, secrets.randbits(63), address)
        self._sign = "this directory was in a cluster" if has_been_member(settings.data) else ""
        self._may_have_founded = True
        self._said = ""

    def give_up_founding(self) -> None:
        """Note that a cluster has begun without this directory."""
        self._sign, self._may_have_founded = "a cluster has begun without this node", False

    async def join_unless_founder(self) -> Identity | None:
        """Return the identity of a joining node, or None if this node is to found the cluster."""
        loop, listen = asyncio.get_running_loop(), self._settings.peer_listen
        message = "starts with an empty data directory"
        async with answering(self._own, listen, self._security, self._answer, message, self._met):
            # Members that the settings do not name dial this address within that time.
            quiet_at = loop.time() + CALL_SECONDS
            while True:
                is_quiet = loop.time() > quiet_at
                choice = await self._look()
                if choice.step is Step.FOUND and is_quiet:
                    return None
                if choice.step is Step.JOIN and (identity := await self._join(choice)):
                    return identity
                if choice.step is Step.WAIT and is_quiet:
                    self._say(choice.reason)
                await asyncio.sleep(_PAUSE_SECONDS)

    async def _look(self) -> Choice:
        settings = self._settings
        request = {
            "ask": "found",
            "step": "look",
            "node_id": settings.founder_id,
            "founders": cluster_text(settings.cluster),
            "source": "",
        }
        seeds = settings.seeds
        answers = await asyncio.gather(
            *(asked(address, self._own, request, self._security.asking) for address in seeds)
        )
        identity = load_identity(self._disk) if self._may_have_founded else None
        choice = choose_step(
            address=self._own.address,
            directory_id=identity.directory_id.hex() if identity else self._own.directory_id,
            founders=[str(address) for address in settings.cluster.values()],
            answers=dict(zip(map(str, seeds), answers, strict=True)),
            cluster_sign=self._sign,
        )
        if choice.step is Step.JOIN:
            self._sign = f"cluster {choice.cluster_id[:8]} exists"
        return choice

    async def _join(self, choice: Choice) -> Identity | None:
        """Ask the leader for an id, and initialise the directory with it; None if refused."""
        own = self._own._replace(cluster_id=choice.cluster_id)
        request = join_request(self._settings, own, dry_run=False) | {"node_id": ANY_ID}
        members = [parse_address(address) for address in choice.members]
        hello, answer = await ask_any_member(members, own, request, self._security.asking)
        node_id = answer.get("node_id")
        if hello is None or answer.get("code") != 200 or not isinstance(node_id, int):
            self._say(_OLD_LEADER if answer.get("code") == 400 else str(answer.get("words")))
            return None
        directory_id = bytes.fromhex(own.directory_id)
        return begin_as_joiner(self._disk, node_id, directory_id, read_permission(hello, answer))

    async def _answer(self, request: Request) -> Request:
        if request.get("step") == "look" and not self._sign:
            return {"code": 200, "state": "new", "node_id": self._settings.founder_id}
        return {"code": 503, "words": self._sign or "it looks for a cluster"}

    def _met(self, hello: Hello) -> None:
        if hello.cluster_id and not self._sign:
            self._sign = f"node {hello.node_id} of cluster {hello.cluster_id[:8]} has dialled here"

    def _say(self, reason: str) -> None:
        if reason != self._said:
            self._said = reason
            SEAT_WAITS.log(reason=reason)


async def confirm_seat(
    settings: NodeSettings, node: Node, disk: Disk, own: Hello, security: PeerSecurity
) -> None:
    """Save the ticket once the node serves; until then, ask whether it was removed.

    A node that was away may know no member any more that could tell it so over a link.
    """
    loop = asyncio.get_running_loop()
    request = join_request(settings, own, dry_run=True)
    doubt_at = loop.time() + _DOUBT_SECONDS
    while node.why_not_ready() or node.server.health()["standing"] == "removed":
        await asyncio.sleep(_READY_POLL_SECONDS)
        if loop.time() > doubt_at:
            is_member = own.node_id in settled_members(node.server.configuration())
            member_at = node.server.status()["configuration_index"] if is_member else None
            hello, answer = await ask_any_member(settings.seeds, own, request, security.asking)
            if hello and hello.cluster_id == own.cluster_id and shows_removal(answer, member_at):
                node.was_removed(f"node {own.node_id} was removed from its cluster")
                return
            doubt_at = loop.time() + _DOUBT_SECONDS
    while settings.rejoin_ticket:
        try:
            await asyncio.to_thread(save_ticket, disk, settings.rejoin_ticket)
            break
        except DiskFailed:  # the node reports a full or failed disk by itself
            await asyncio.sleep(_DOUBT_SECONDS)
