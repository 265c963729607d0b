"""Simulated bootstrap: a node with an empty data directory founds a cluster or joins one.

The virtual-time counterpart of a real node's start-up: requests to other nodes, and the durable
writes between them. Production code decides whether the directory may join, and under which id
(``cluster/founding.py``, ``cluster/node_ids.py``).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, cast

from quorate.cluster.founding_paxos import Founding, Votes
from quorate.cluster.peer_checks import Refusal
from quorate.cluster.steps import Message
from quorate.consensus.membership import Configuration
from quorate.errors import QuorateError, WrongDirectory
from quorate.protocol.peer import Hello
from quorate.storage.identity import (
    VOTES_NAME,
    Identity,
    forget_founder,
    load_identity,
    prepare_founder,
    save_identity,
)
from quorate.storage.notes import check_not_retired
from quorate.storage.whole_file import read_whole, replace_whole

if TYPE_CHECKING:
    from quorate.simulation.model.dialled_links import DialledLinks, Process
    from quorate.simulation.model.host import Host

JOINED = "joined"
PAUSE_US_MIN = 100_000
PAUSE_US_MAX = 1_000_000
TURN_US = 3_000_000
"""Before it proposes, a founder waits this long for each founder with a lower id."""

CALL_US = 1_100_000
"""Members dial a node that is away at least once a second."""

Answers = dict[int, Message]


class Founder:
    """Bootstraps one host's data directory.

    Attributes:
        is_busy: whether the start waits for others.
    """

    def __init__(self, host: Host, links: DialledLinks) -> None:
        self.is_busy = False
        self._host = host
        self._links = links
        self._attempt = 0
        self._identity: Identity
        self._founding: Founding
        self._votes = Votes()
        self._heard: Mapping[int, Message] = {}
        self._begun_us = 0
        self._pause_us = PAUSE_US_MIN
        self._is_asking = False
        self._is_woken = False
        self._is_called = False  # a lone founder: members of another cluster dial this address

    # ---- the start -----------------------------------------------------------------------------

    def begin(self) -> bool:
        """Start the bootstrap; return False if the directory already belongs to a cluster.

        Raises:
            WrongDirectory: it never starts again.
            StorageError: it cannot be read or written.
        """
        host, disk = self._host, self._host.disk
        check_not_retired(disk)
        identity = load_identity(disk)
        if identity is not None and identity.is_founded:
            return False
        self._attempt += 1
        self._is_called = self._is_asking = self._is_woken = False
        self._heard, self._pause_us = {}, PAUSE_US_MIN
        self._begun_us = self._links.world.now_us
        self.is_busy = True
        if host.joins and (identity is None or not identity.is_restored):
            self._later(0, self._ask_permission)
            return True
        self._found(identity)
        return True

    def cancel(self) -> None:
        """Abort the bootstrap because the process died."""
        if self.is_busy:
            self.is_busy = False
            self._attempt += 1
            self._links.listeners.pop(self._host.number, None)

    def _found(self, identity: Identity | None) -> None:
        host, disk = self._host, self._host.disk
        founders = dict(sorted(host.listed.items()))
        text = ",".join(f"{node}={address}" for node, address in founders.items())
        identity = prepare_founder(disk, identity, host.node_id, text, host.rng.bytes(16))
        votes = read_whole(disk, VOTES_NAME)
        self._identity = identity
        self._founding = Founding(
            node_id=host.node_id,
            directory_id=identity.directory_id,
            founders=founders,
            source=identity.files_id if identity.is_restored else b"",
            votes=Votes.decode(votes, VOTES_NAME) if votes is not None else None,
        )
        self._votes = self._founding.votes
        self._links.listeners[host.number] = self
        is_alone = len(founders) == 1 and not identity.is_restored
        self._later(CALL_US if is_alone else 0, self._go_round)

    def _later(self, delay_us: int, action: Callable[[], None]) -> None:
        """Schedule a step of this attempt; a disk failure or a refusal aborts the start."""
        attempt = self._attempt

        def due() -> None:
            if self.is_busy and attempt == self._attempt:
                self._host.attempt(action)

        self._links.world.after(delay_us, due)

    def _finish(self) -> None:
        self.is_busy = False
        self._links.listeners.pop(self._host.number, None)
        self._host.begin_again()

    # ---- founding ------------------------------------------------------------------------------

    def _go_round(self) -> None:
        """Ask the other founders once more."""
        if self._is_called:
            raise WrongDirectory("the data directory is empty, but members dial this address")
        self._is_asking, self._is_woken = True, False
        founding = self._founding
        if self._may_propose():
            request = founding.prepare(self._host.rng.bytes(16))
            self._save()
            self._ask(request, self._propose)
        else:
            self._ask(founding.probe(), self._learn)

    def _propose(self, answers: Answers) -> None:
        request = self._founding.propose(answers)
        self._save()
        if request is None:
            self._end_round(None)
        else:
            self._ask(request, self._choose)

    def _choose(self, answers: Answers) -> None:
        self._end_round(self._founding.choose(answers))

    def _learn(self, answers: Answers) -> None:
        self._founding.learn(answers)
        self._end_round(None)

    def _end_round(self, tell: Message | None) -> None:
        self._is_asking = False
        founding = self._founding
        if founding.refusal:
            raise WrongDirectory(founding.refusal)
        if founding.result is not None:
            self._save()
            if tell is not None:
                self._ask(tell, lambda _: self._finish())
            else:
                self._finish()
            return
        self._later(0 if self._is_woken else self._pause_us, self._go_round)
        self._pause_us = min(2 * self._pause_us, PAUSE_US_MAX)

    def _may_propose(self) -> bool:
        """Whether to propose: the lowest reachable id goes first, as in a real node."""
        before = sorted(node for node in self._founding.others if node < self._host.node_id)
        if not before:
            return True
        if self._founding.quorum == len(self._founding.others) + 1 or not self._heard:
            return False
        waited_us = self._links.world.now_us - self._begun_us
        return (
            not any("state" in self._heard.get(node, {}) for node in before)
            or waited_us > len(before) * TURN_US
        )

    def _ask(self, request: Message, then: Callable[[Answers], None]) -> None:
        """Ask all other founders; continue when each has answered or timed out."""
        others, answers = self._founding.others, cast("Answers", {})

        def answered(node: int, answer: Message) -> None:
            answers[node] = answer
            if len(answers) == len(others):
                self._heard = dict(sorted(answers.items()))
                self._later(0, partial(then, dict(self._heard)))

        for node, address in others.items():
            self._links.ask(self._host, address, request, partial(answered, node))
        if not others:
            self._later(0, partial(then, {}))

    def _save(self) -> None:
        """Make durable what was promised, and that the cluster has begun."""
        founding, disk = self._founding, self._host.disk
        if founding.result is not None and not self._identity.is_founded:
            peers = founding.result.peers.items()
            self._identity = self._identity.founded(founding.result.cluster_id, peers)
            save_identity(disk, self._identity)
            if VOTES_NAME in disk.names():
                disk.remove(VOTES_NAME)
        elif founding.result is None and founding.votes != self._votes:
            replace_whole(disk, VOTES_NAME, "founding.tmp", founding.votes.encode())
            self._votes = founding.votes

    # ---- incoming requests -----------------------------------------------------------------------

    @property
    def hello(self) -> Hello:
        """Of a node without a cluster."""
        return Hello("", self._host.node_id, self._identity.directory_id.hex(), 0, self._attempt)

    def serve(self, request: Message, then: Callable[[Message | None], None]) -> None:
        """Handle a request on the peer port."""
        then(self.answer(request))

    def greet(self, caller: Process, hello: Hello) -> tuple[Hello, Refusal | None]:  # noqa: ARG002
        """Refuse the link: the cluster is not founded yet."""
        host = self._host
        self._is_called |= len(self._founding.others) == 0 and hello.node_id != host.node_id
        directory_id = self._identity.directory_id.hex()
        own = Hello("", host.node_id, directory_id, 0, self._attempt, host.address)
        return own, Refusal(f"node {host.node_id} waits until its cluster has begun", False)

    def answer(self, request: Message) -> Message:
        """Answer another founder, after making any promise durable."""
        if request.get("ask") != "found":
            return {"code": 503, "words": "the cluster of this node has not begun yet"}
        try:
            found = self._founding.answer(request)
        except QuorateError as error:
            return {"code": 400, "words": str(error)}
        if not self._host.attempt(self._save):
            return {"words": "no answer"}
        heard = [node for node, answer in self._heard.items() if "state" in answer]
        is_news = request.get("step") == "look" and request.get("node_id") not in heard
        if self._founding.result is not None or is_news:
            self._wake()
        return found

    def _wake(self) -> None:
        """Start the next round early: a missing founder may have appeared."""
        if self._is_asking:
            self._is_woken = True
            return
        self._attempt += 1  # cancels the scheduled round
        self._later(0, self._go_round)

    # ---- joining -------------------------------------------------------------------------------

    def _ask_permission(self) -> None:
        """Ask the leader for the cluster id and for permission to use the node id."""
        host = self._host
        if host.disk.names():
            forget_founder(host.disk)
        directory_id = host.rng.bytes(16)
        leader = self._links.leader_for(host)
        if leader is None:
            self._later(PAUSE_US_MAX, self._ask_permission)
            return
        permission = leader.membership_api.permission(host, directory_id)
        if permission is None:
            host.give_up(f"node id {host.node_id} was used before")
            return
        identity = Identity(
            permission.cluster_id,
            host.node_id,
            directory_id,
            permission.first_incarnation - 1,
            founding=JOINED,
            files_id=permission.files_id,
        )
        save_identity(host.disk, identity)
        self._finish()


def first_configuration(identity: Identity) -> Configuration:
    """The members that a directory began with; none for a node that joined."""
    if identity.founding == JOINED:
        return Configuration(())
    parts = [part.partition("=") for part in identity.founding.split(",")]
    addresses = {int(node): address for node, _, address in parts}
    return Configuration.of(addresses, addresses=addresses)


def through_json(message: Message) -> Message:
    """Round-trip a message through JSON, as the wire does."""
    return cast("Message", json.loads(json.dumps(message)))
