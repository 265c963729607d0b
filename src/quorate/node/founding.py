"""Cluster founding: agrees on a cluster id with the other founders and stores it.

Runs before the rest of the node. ``cluster/founding.py`` has the protocol; this module adds disk,
network and timeouts.

    several founders    all nodes in ``--cluster`` must answer
    a single founder    listens briefly first: if a cluster dials this address, the node was a
                        member of it and has lost its data

An initialised node that is its own majority probes the peer addresses in its settings before
serving: with the wrong volume mounted, it would answer another cluster's clients.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable, Mapping

from quorate.cluster.addresses import Address
from quorate.cluster.founding import Founding, Message, Votes
from quorate.errors import QuorateError, WrongDirectory
from quorate.events import ALONE_UNCHECKED, FOUNDED, FOUNDING_WAITS
from quorate.node.bootstrap import Bootstrap
from quorate.node.listeners.early import answering
from quorate.node.peers.requests import Request, Secured, ask
from quorate.node.security.security import PeerSecurity
from quorate.protocol.peer import Hello
from quorate.storage.disk import Disk
from quorate.storage.identity import VOTES_NAME, Identity, save_identity
from quorate.storage.whole_file import read_whole, replace_whole

_ASK_SECONDS = 2.0
_PAUSE_SECONDS_MIN = 0.1
_PAUSE_SECONDS_MAX = 1.0
_SILENT_SECONDS = 1.5
"""Delay before logging missing founders, which rarely start at the same instant."""

_TURN_SECONDS = 3.0
"""Head start in proposing that a founder gives each founder with a lower id."""

CALL_SECONDS = 1.1
"""How long a single founder listens; members dial a missing peer at least once a second."""

_PEER_CHECK_SECONDS = 10.0


async def found(
    disk: Disk,
    identity: Identity,
    founders: Mapping[int, Address],
    bootstrap: Bootstrap,
    security: PeerSecurity,
) -> Identity:
    """Found the cluster with the other founders; return the identity with the cluster id.

    Args:
        disk: the data directory, not yet part of a cluster.
        identity: its identity, already durable.
        founders: their peer addresses.
        bootstrap: where this node listens.
        security: TLS between nodes.

    Raises:
        WrongDirectory: this directory must not take part; the message says why.
        DiskFailed: the directory cannot be written.
        OSError: the peer address cannot be bound.
    """
    founder = _Founder(disk, identity, founders, security)
    own, listen = _hello(identity, bootstrap), bootstrap.peer_listen
    words = "waits until its cluster has begun"
    if len(founders) > 1:
        async with answering(own, listen, security, founder.answer, words):
            return await founder.run(own)
    if not identity.is_restored:
        await _listen_for_cluster(own, listen, security)
    return await founder.run(own)


class _Founder:
    """Runs the founding protocol for one node and persists its votes."""

    def __init__(
        self,
        disk: Disk,
        identity: Identity,
        founders: Mapping[int, Address],
        security: PeerSecurity,
    ) -> None:
        self._disk = disk
        self._identity = identity
        self._addresses = founders
        self._asking = security.asking
        votes = read_whole(disk, VOTES_NAME)
        self._founding = Founding(
            node_id=identity.node_id,
            directory_id=identity.directory_id,
            founders={node: str(address) for node, address in founders.items()},
            source=identity.files_id if identity.is_restored else b"",
            votes=Votes.decode(votes, VOTES_NAME) if votes is not None else None,
        )
        self._votes = self._founding.votes
        self._woken = asyncio.Event()
        self._others_before = sorted(node for node in founders if node < identity.node_id)
        self._heard: Mapping[int, Message] = {}

    async def run(self, own: Hello) -> Identity:
        """Poll the other founders until the cluster is founded."""
        loop, said, pause_seconds = asyncio.get_running_loop(), "", _PAUSE_SECONDS_MIN
        begun_at, founding = loop.time(), self._founding
        while True:
            self._woken.clear()
            tell = None
            if self._may_propose(loop.time() - begun_at):
                tell = await self._propose(own)
            else:
                self._heard = await self._ask(own, founding.probe())
                founding.learn(self._heard)
            if founding.refusal:
                raise WrongDirectory(founding.refusal)
            if founding.begun is not None:
                self._save()
                FOUNDED.log(cluster=self._identity.cluster_id.hex()[:8], founders=self._names())
                if tell is not None:
                    await self._ask(own, tell)
                return self._identity
            words = founding.missing(self._heard)
            if words not in ("", said) and loop.time() > begun_at + _SILENT_SECONDS:
                said = words
                FOUNDING_WAITS.log(words=words)
            try:
                async with asyncio.timeout(pause_seconds):
                    await self._woken.wait()
            except TimeoutError:
                pause_seconds = min(pause_seconds * 2, _PAUSE_SECONDS_MAX)

    async def answer(self, request: Request) -> Request:
        """Answer another founder, after persisting any promise."""
        if request.get("ask") != "found":
            return {"code": 503, "words": "the cluster of this node has not begun yet"}
        try:
            found = self._founding.answer(request)
        except QuorateError as error:
            return {"code": 400, "words": str(error)}
        self._save()
        heard = [node for node, answer in self._heard.items() if "state" in answer]
        is_news = request.get("step") == "look" and request.get("node_id") not in heard
        if self._founding.begun is not None or is_news:
            self._woken.set()  # that founder was missing until now
        return found

    def _may_propose(self, waited_seconds: float) -> bool:
        """The lowest id proposes; if not all founders are needed, the lowest reachable one."""
        before = self._others_before
        if not before:
            return True
        if self._founding.quorum == len(self._addresses):
            return False  # the lowest one must take part anyway
        if not self._heard:
            return False  # not yet known which founders are up
        return (
            not any(node in self._heard and "state" in self._heard[node] for node in before)
            or waited_seconds > len(before) * _TURN_SECONDS
        )

    async def _propose(self, own: Hello) -> Message | None:
        """Run one ballot; return the message to broadcast if it succeeded."""
        founding = self._founding
        request: Message | None = founding.prepare(secrets.token_bytes(16))
        for step in (founding.propose, founding.choose):
            assert request is not None
            self._save()
            self._heard = await self._ask(own, request)
            request = step(self._heard)
            if request is None:
                break
        return request

    async def _ask(self, own: Hello, request: Message) -> dict[int, Message]:
        """Ask all other founders; return the answer or error of each."""
        others = {node: self._addresses[node] for node in self._founding.others}
        answers = await asyncio.gather(
            *(asked(address, own, request, self._asking) for address in others.values())
        )
        return dict(zip(others, answers, strict=True))

    def _save(self) -> None:
        """Persist the votes, or the cluster id once it is chosen."""
        founding = self._founding
        if founding.begun is not None and not self._identity.is_founded:
            self._identity = self._identity.begun(
                founding.begun.cluster_id, founding.begun.peers.items()
            )
            save_identity(self._disk, self._identity)
            if VOTES_NAME in self._disk.names():
                self._disk.remove(VOTES_NAME)
        elif founding.begun is None and founding.votes != self._votes:
            replace_whole(self._disk, VOTES_NAME, "founding.tmp", founding.votes.encode())
            self._votes = founding.votes

    def _names(self) -> str:
        return ", ".join(str(node) for node in sorted(self._addresses))


async def _listen_for_cluster(own: Hello, listen: Address | None, security: PeerSecurity) -> None:
    """Refuse to found a cluster where members of another one expect a member.

    Raises:
        WrongDirectory: they do.
    """
    if listen is None:
        return
    called: asyncio.Future[Hello] = asyncio.get_running_loop().create_future()

    def dialled(hello: Hello) -> None:
        if hello.cluster_id and hello.node_id != own.node_id and not called.done():
            called.set_result(hello)

    async def answer(_: Request) -> Request:
        return {"code": 503, "words": "this node starts"}

    words = "starts with an empty data directory"
    async with answering(own, listen, security, answer, words, dialled):
        done, _ = await asyncio.wait([called], timeout=CALL_SECONDS)
    if done:
        hello = called.result()
        raise WrongDirectory(
            f"the data directory is empty, but node {hello.node_id} of cluster "
            f"{hello.cluster_id[:8]} looks for a member at {own.address or listen}: is the volume "
            "of this node mounted? If its disk was lost, remove the member there (`quorate cluster "
            "remove`) and let a new node join; to found another cluster beside it give this node "
            "another --peer-listen"
        )


async def check_peer_cluster(
    identity: Identity,
    bootstrap: Bootstrap,
    addresses: Iterable[Address],
    security: PeerSecurity,
) -> None:
    """Check the cluster id at the configured peer addresses of a node that is the only voter.

    Raises:
        WrongDirectory: a node of another cluster answers.
    """
    own, loop = _hello(identity, bootstrap), asyncio.get_running_loop()
    request = {"ask": "found", "step": "look", "node_id": identity.node_id}
    others = [address for address in addresses if address != bootstrap.peer_address]
    deadline = loop.time() + _PEER_CHECK_SECONDS
    while others:
        for address in others:
            answer = await asked(address, own, request, security.asking)
            found = str(answer.get("cluster_id", ""))
            if answer.get("state") != "begun":
                continue
            if found == identity.cluster_id.hex():
                return
            raise WrongDirectory(
                f"this data directory belongs to cluster {identity.cluster_id.hex()[:8]}, but the "
                f"node at {address}, which the settings name, to cluster {found[:8]}: is the right "
                "volume mounted? Check --data, --cluster and --join"
            )
        if loop.time() > deadline:
            ALONE_UNCHECKED.log(addresses=", ".join(map(str, others)))
            return
        await asyncio.sleep(_PAUSE_SECONDS_MAX)


async def asked(address: Address, own: Hello, request: Message, secured: Secured) -> Message:
    """Return the answer of the node at this address, or the error as an answer."""
    try:
        hello, answer = await ask(address, own, request, _ASK_SECONDS, secured)
    except QuorateError as error:
        return {"words": str(error)}
    if answer.get("code") == 400 and hello.cluster_id:
        return {"words": "it runs a release that founds clusters in another way: use one release"}
    return answer


def _hello(identity: Identity, bootstrap: Bootstrap) -> Hello:
    return Hello(
        cluster_id=identity.cluster_id.hex() if identity.is_founded else "",
        node_id=identity.node_id,
        directory_id=identity.directory_id.hex(),
        incarnation=identity.incarnation,
        boot_nonce=secrets.randbits(63),
        address=str(bootstrap.peer_address or ""),
    )
