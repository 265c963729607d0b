"""Joining: a new node asks a running cluster to add it, and retries until it is a member.

There are two steps, because the directory must be initialised before the node is a member, but not
if the node cannot become one:

1. ``ask_permission``, with an empty directory: learns the cluster id and the first incarnation, and
   checks that the node id is free. Only then is the directory initialised.
2. ``Joiner``, once the node listens: asks to be added. The leader catches the node up and promotes
   it. If the leader abandons the change (the node was slow or cut off), the node asks again.

After a restart, a "joined" directory without a configuration resumes at step 2. Temporary refusals
(``api.py``) are logged and retried; a permanent one stops the node. With ``--id auto``, step 1 is
in ``node/seating.py``, and the node never gives up.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.cluster.addresses import Address
from quorate.cluster.incarnations import INCARNATION_MAX
from quorate.errors import NoQuorum, QuorateError, SettingsError, WrongDirectory
from quorate.events import CATCHING_UP, JOIN_WAITS, JOINED, JOINING
from quorate.node import bootstrap
from quorate.node.peers.requests import Request, Secured, ask, in_the_clear
from quorate.node.settings.node_settings import NodeSettings
from quorate.node.versions import highest_level
from quorate.protocol.peer import Hello
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity, forget_founder, save_identity

_ASK_SECONDS = 25.0
_PAUSE_SECONDS = 1.0
_CHECK_SECONDS = 0.2
_ATTEMPTS_MAX = 10  # consecutive rounds without any answer
_PERCENT_STEP = 10


class Permission(NamedTuple):
    """What a cluster says to a node that may join.

    Attributes:
        cluster_id: 16 bytes.
        first_incarnation: of the directory: above all that were used under this node id.
        files_id: of its files, 16 bytes; empty: the cluster id.
    """

    cluster_id: bytes
    first_incarnation: int = 1
    files_id: bytes = b""


async def ask_permission(
    settings: NodeSettings, directory_id: bytes, secured: Secured = in_the_clear
) -> Permission:
    """Ask the cluster at ``--join`` for its id and for permission to join.

    Raises:
        SettingsError: refused, or this node has no dialable address; nothing changed.
        NoQuorum: no member answers; nothing changed, a retry may help.
    """
    address = bootstrap.check_joiner(settings)
    own = Hello("", settings.node_id, directory_id.hex(), 0, secrets.randbits(63), str(address))
    hello, answer = await _ask_until_answered(settings, own, secured, dry_run=True)
    return read_permission(hello, answer)


def read_permission(hello: Hello, answer: Request) -> Permission:
    """Parse a member's consent.

    Raises:
        SettingsError: it is malformed.
    """
    # Older leaders send neither, and expect incarnations to start at 1.
    first, files_id = answer.get("first_incarnation", 1), answer.get("files_id", hello.cluster_id)
    if not isinstance(first, int) or not 1 <= first <= INCARNATION_MAX:
        raise SettingsError(f"--join: node {hello.node_id} sent an invalid incarnation: {first!r}")
    return Permission(_id(hello.cluster_id), first, _id(files_id))


def begin_as_joiner(
    disk: Disk, node_id: int, directory_id: bytes, permission: Permission
) -> Identity:
    """Initialise a directory that belongs to no cluster, and return its identity.

    Raises:
        DiskFailed: calling again is safe.
    """
    forget_founder(disk)
    identity = Identity(
        permission.cluster_id,
        node_id,
        directory_id,
        permission.first_incarnation - 1,
        founding=bootstrap.JOINED,
        files_id=permission.files_id,
    )
    save_identity(disk, identity)
    return identity


def join_request(settings: NodeSettings, own: Hello, *, dry_run: bool) -> Request:
    """Build the request to be added."""
    return {
        "ask": "join",
        "node_id": settings.node_id,
        "address": own.address,
        "directory_id": own.directory_id,
        "incarnation": own.incarnation,  # 0: the directory does not exist yet
        "cluster_id": own.cluster_id,  # empty until the first dry run has returned it
        "role": settings.join_as,
        "dry_run": dry_run,
        "level": highest_level(os.environ),
    }


def _id(text: object) -> bytes:
    """Sixteen bytes from their hexadecimal digits.

    Raises:
        SettingsError: the text is malformed.
    """
    with suppress(ValueError):
        if len(found := bytes.fromhex(str(text))) == 16:
            return found
    raise SettingsError("--join: the node there sent no cluster id")


async def _ask_until_answered(
    settings: NodeSettings, own: Hello, secured: Secured, *, dry_run: bool
) -> tuple[Hello, Request]:
    """Ask the members in turn until one accepts; return its hello and answer.

    Raises:
        SettingsError: the request was refused.
        NoQuorum: no member answered in ``_ATTEMPTS_MAX`` rounds.
    """
    request = join_request(settings, own, dry_run=dry_run)
    said, attempts = "", 0
    while attempts < _ATTEMPTS_MAX or settings.is_id_auto:
        found = await ask_any_member(settings.seeds, own, request, secured)
        attempts = attempts + 1 if found[0] is None else 0
        hello, answer = found
        code, words = answer.get("code"), str(answer.get("words"))
        if hello is not None and code in (200, 202):
            return hello, answer
        is_final = code not in (503, 504) and not answer.get("retry")
        if hello is not None and is_final and not settings.is_id_auto:
            raise SettingsError(f"--join: node {hello.node_id} refuses: {words}")
        if words != said:
            said = words
            JOIN_WAITS.log(words=words)
        await asyncio.sleep(_PAUSE_SECONDS)
    raise NoQuorum(f"--join: {said}; nothing happened")


async def ask_any_member(
    addresses: Iterable[Address], own: Hello, request: Request, secured: Secured
) -> tuple[Hello | None, Request]:
    """Return the first answer other than 503; else the last answer or error."""
    last: tuple[Hello | None, Request] = (None, {"words": "no member answers"})
    for address in addresses:
        try:
            hello, answer = await ask(address, own, request, _ASK_SECONDS, secured)
        except QuorateError as error:
            if last[0] is None:
                last = (None, {"words": str(error)})
            continue
        last = (hello, answer)
        if answer.get("code") != 503:
            break
    return last


class Joiner:
    """Asks to be added until this node is a member.

    Args:
        settings: with ``join``.
        own: this node's hello.
        status: the node's status.
        failed: called with the error that ends the node.
        secured: adds TLS to peer requests, if configured.
    """

    def __init__(
        self,
        settings: NodeSettings,
        own: Hello,
        status: Callable[[], dict[str, Any]],
        failed: Callable[[QuorateError], None],
        secured: Secured = in_the_clear,
    ) -> None:
        self._settings = settings
        self._own = own
        self._status = status
        self._failed = failed
        self._secured = secured
        self._task: asyncio.Task[None] | None = None

    @property
    def can_ask(self) -> bool:
        """Whether the settings name members to ask."""
        return bool(self._settings.seeds)

    def start(self) -> None:
        """Start the background task on the running loop."""
        self._task = asyncio.get_running_loop().create_task(self._run())

    @property
    def is_busy(self) -> bool:
        """Whether the join is in progress."""
        return self._task is not None and not self._task.done()

    def stop(self) -> None:
        """Cancel the background task."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        try:
            while not self._is_settled():
                if self._role() == "none":
                    await self._ask()
                await self._watch()
            JOINED.log(node_id=self._settings.node_id, role=self._role())
        except QuorateError as error:
            self._failed(error)

    async def _ask(self) -> None:
        JOINING.log(cluster=self._own.cluster_id[:8])
        hello, _ = await _ask_until_answered(self._settings, self._own, self._secured, dry_run=True)
        if hello.cluster_id != self._own.cluster_id:
            raise WrongDirectory(
                f"this data directory belongs to cluster {self._own.cluster_id[:8]}, but --join "
                f"leads to cluster {hello.cluster_id[:8]}: check --data and --join"
            )
        await _ask_until_answered(self._settings, self._own, self._secured, dry_run=False)

    async def _watch(self) -> None:
        """Log progress until the join completes or is abandoned."""
        loop = asyncio.get_running_loop()
        begun, said = loop.time(), -_PERCENT_STEP
        while not self._is_settled():
            page = self._status()
            percent = 100 * page["applied_index"] // max(1, page["commit_index"])
            if page["leader"] and percent >= said + _PERCENT_STEP and self._role() != "none":
                said = percent
                CATCHING_UP.log(percent=percent)
            if self._role() == "none" and loop.time() > begun + 10 * _PAUSE_SECONDS:
                return  # given up, or never begun: ask again
            await asyncio.sleep(_CHECK_SECONDS)

    def _is_settled(self) -> bool:
        """Whether this node is a member and no change of voters is pending."""
        page = self._status()
        return self._role() != "none" and not page["next_voters"] and not page["outgoing"]

    def _role(self) -> str:
        """What this node is in the configuration in force."""
        page = self._status()
        node = self._settings.node_id
        if node in page["witnesses"]:
            return "witness"
        if node in page["voters"]:
            return "voter"
        return "learner" if node in page["learners"] else "none"
