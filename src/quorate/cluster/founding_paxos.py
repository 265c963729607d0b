"""The founding protocol: the founders agree on a cluster id.

Every founder has the same list of founders (``--cluster``) and a directory without a cluster id.
One of them proposes 16 random bytes as the cluster's id; the id is chosen once a quorum of founders
has accepted it (single-decree Paxos: Lamport, "Paxos Made Simple", 2001, section 2.2). A founder
that learns the id stores it in its directory; from then on it is *founded*, permanently.

The quorum:
    * **empty directories: all founders.** One that is founded answers "begun" and never
      promises anything again. So while one such founder keeps its directory, the same list cannot
      found a second cluster, even if all other disks are lost or not mounted.
    * **directories made from the same source** (``quorate cluster recover``, ``snapshot restore``):
      a majority. They hold the data already, and the founders that are missing may be the reason
      for the recovery.

Requests and answers are JSON objects on the peer port::

    {"ask": "found", "step": "look" | "prepare" | "accept" | "begun", "node_id": 1,
     "directory_id": "...", "founders": "1=a:2281,2=b:2281", "source": "", "ballot": [3, 1],
     "cluster_id": "...", "directories": {"1": "...", "2": "..."}}
        -> {"code": 200, "state": "promised", "node_id": 2, "directory_id": "...",
            "ballot": [3, 1], "accepted": [0, 0], "cluster_id": ""}
        -> {"code": 200, "state": "accepted", ...}    {"code": 200, "state": "new", ...}
        -> {"code": 200, "state": "begun", "cluster_id": "...", "yours": "...", ...}
        -> {"code": 409, "words": "..."}

A founder with ``--empty-data lost`` asks with the source "lost".
``founding.py`` handles I/O, timing and retries.

Invariants:
    * ``votes`` are durable before anything that a method returned is sent
    * a chosen id stays chosen: two quorums of one source share a founder, and it remembers
"""

import struct
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from quorate.cluster.addresses import cluster_text
from quorate.cluster.steps import Message
from quorate.errors import CorruptData, RemoteProtocolError

ID_BYTES = 16
_VOTES = struct.Struct(">8sQIQI16s")
_MAGIC = b"QUORVOTE"
_ROUND_MAX = 1 << 40
_LOST = "lost"


class Ballot(NamedTuple):
    """Number of one attempt to agree; a higher one wins."""

    round: int = 0
    node_id: int = 0


_NO_BALLOT = Ballot()


@dataclass(frozen=True, slots=True)
class Votes:
    """A founder's durable Paxos acceptor state, kept until the cluster is founded.

    Attributes:
        promised: it takes part in no lower ballot than this.
        accepted: the ballot in which it accepted an id; round 0: it has accepted none.
        cluster_id: that id.
    """

    promised: Ballot = _NO_BALLOT
    accepted: Ballot = _NO_BALLOT
    cluster_id: bytes = b""

    def encode(self) -> bytes:
        return _VOTES.pack(_MAGIC, *self.promised, *self.accepted, self.cluster_id)

    @classmethod
    def decode(cls, data: bytes, name: str) -> Votes:
        """Inverse of ``encode``.

        Raises:
            CorruptData: these bytes are not a votes file.
        """
        if len(data) != _VOTES.size or not data.startswith(_MAGIC):
            raise CorruptData(
                name, 0, "wrong size or magic; recreate this directory, it holds nothing else yet"
            )
        _, promised, promised_by, accepted, accepted_by, cluster_id = _VOTES.unpack(data)
        return cls(
            Ballot(promised, promised_by),
            Ballot(accepted, accepted_by),
            cluster_id if accepted else b"",
        )


class Founded(NamedTuple):
    """The result of founding.

    Attributes:
        cluster_id: 16 bytes.
        peers: directory ids of the other founders by node id, as far as they are known.
    """

    cluster_id: bytes
    peers: Mapping[int, bytes]


class Founding:
    """One founder's proposer, acceptor and learner.

    Args:
        node_id: this founder.
        directory_id: of its data directory.
        founders: addresses by node id, its own among them.
        source: what the directory was made from (``Identity.files_id``); empty for a fresh one.
        votes: the last durable votes, if any.
        is_lost: it has ``--empty-data lost``. Only the first leader acts on that, so all need it.
    """

    def __init__(
        self,
        *,
        node_id: int,
        directory_id: bytes,
        founders: Mapping[int, str],
        source: bytes = b"",
        votes: Votes | None = None,
        is_lost: bool = False,
    ) -> None:
        assert node_id in founders
        self.node_id = node_id
        self.votes = votes or Votes()
        self.result: Founded | None = None
        self.refusal = ""
        """Why this directory must not found or join the cluster; empty if it may."""
        self._directory_id = directory_id
        self._founders = dict(founders)
        self._list = cluster_text(founders)
        self._source = source
        self._terms = _LOST if is_lost and not source else source.hex()
        self._ballot = _NO_BALLOT
        self._highest_round = 0
        self._candidate = b""
        self._directories: dict[int, bytes] = {}

    @property
    def quorum(self) -> int:
        """How many founders must accept, this one included."""
        count = len(self._founders)
        return count // 2 + 1 if self._source else count

    @property
    def others(self) -> dict[int, str]:
        """Addresses of the other founders."""
        return {node: self._founders[node] for node in self._founders if node != self.node_id}

    # ---- proposing -----------------------------------------------------------------------------

    def probe(self) -> Message:
        """A request that asks the others whether the cluster exists; pass replies to ``learn``."""
        return self._message("look")

    def prepare(self, new_id: bytes) -> Message:
        """Start a ballot; return the request to send to all other founders.

        Args:
            new_id: 16 random bytes, to be proposed if no other id may have been chosen.
        """
        assert len(new_id) == ID_BYTES
        highest = max(self._highest_round, self.votes.promised.round)
        self._ballot, self._candidate = Ballot(highest + 1, self.node_id), new_id
        self.votes = replace(self.votes, promised=self._ballot)
        return self._message("prepare")

    def propose(self, answers: Mapping[int, Message]) -> Message | None:
        """Process replies to ``prepare``; with a quorum of promises, return the accept request."""
        self.learn(answers)
        promises = self._of_this_ballot(answers, "promised")
        if self.result or self.refusal or len(promises) + 1 < self.quorum:
            return None
        if self.votes.promised != self._ballot:
            return None  # promised to a higher one meanwhile
        accepted, cluster_id = self.votes.accepted, self.votes.cluster_id
        for answer in promises.values():
            ballot = _ballot(answer.get("accepted"))
            if ballot > accepted:
                accepted, cluster_id = ballot, _id(answer.get("cluster_id"))
        self._candidate = cluster_id or self._candidate
        self._directories = {node: _id(answer["directory_id"]) for node, answer in promises.items()}
        self._directories[self.node_id] = self._directory_id
        self.votes = Votes(self._ballot, self._ballot, self._candidate)
        return self._message("accept")

    def choose(self, answers: Mapping[int, Message]) -> Message | None:
        """Process replies to ``propose``; if the id is chosen, return the announcement.

        The caller sends it only after storing ``result`` in this founder's directory.
        """
        self.learn(answers)
        if self.result or self.refusal:
            return None
        if len(self._of_this_ballot(answers, "accepted")) + 1 < self.quorum:
            return None
        self._learn_result(self._candidate, self._directories)
        return self._message("begun")

    def learn(self, answers: Mapping[int, Message]) -> None:
        """Learn from replies whether the cluster exists, and whether it includes this directory."""
        heard = [node for node, answer in answers.items() if answer.get("node_id") == node]
        joinable: set[bytes] = set()  # clusters that never met a directory of this node
        for node, answer in answers.items():
            if answer.get("state") in ("promised", "behind"):
                self._highest_round = max(self._highest_round, _ballot(answer.get("ballot")).round)
            if answer.get("state") != "begun" or answer.get("node_id") != node:
                continue
            cluster_id, yours = _id(answer.get("cluster_id")), str(answer.get("yours"))
            is_same = answer.get("source") == self._source.hex()
            if is_same and yours == self._directory_id.hex():
                self._learn_result(cluster_id, _directories(answer))
                return
            if is_same and self._source and not yours:
                joinable.add(cluster_id)
                continue
            what = _ANOTHER_DIRECTORY if is_same and yours else _WITHOUT_THIS_NODE
            self.refusal = what.format(
                node=self.node_id, cluster=cluster_id.hex()[:8], other=node, at=self._founders[node]
            )
            return
        # A directory made from the same source may join late, unless a founder has seen another
        # directory of this node, which could have voted. So every founder must have answered.
        if len(joinable) == 1 and len(heard) == len(self._founders) - 1:
            self._learn_result(min(joinable), {})

    def missing(self, answers: Mapping[int, Message]) -> str:
        """Describe which founders this one is waiting for, and why."""
        return "; ".join(
            f"node {node} at {address}: {answers.get(node, {}).get('words') or 'no answer'}"
            for node, address in sorted(self.others.items())
            if answers.get(node, {}).get("state") not in ("promised", "accepted", "new", "begun")
            or answers[node]["node_id"] != node
        )

    # ---- answering -----------------------------------------------------------------------------

    def answer(self, request: Message) -> Message:
        """Answer another founder; this may change ``votes``.

        Raises:
            RemoteProtocolError: the request is malformed.
        """
        node, step = request.get("node_id"), request.get("step")
        if request.get("founders") != self._list:
            return _refused(
                f"--cluster is {self._list} here and {request.get('founders')} there: give all "
                "founders the same list"
            )
        if not isinstance(node, int) or node not in self.others:
            return _refused(f"two nodes were started as node {self.node_id}: check --id")
        if (terms := request.get("source")) != self._terms:
            return _refused(_NOT_ALL_LOST if _LOST in (terms, self._terms) else _OTHER_SOURCE)
        if self.result is not None:
            return self._reply("begun", yours=self.result.peers.get(node, b"").hex())
        if step == "look":
            return self._reply("new")
        if step == "begun":
            return self._on_chosen(request)
        ballot = _ballot(request.get("ballot"))
        if ballot < self.votes.promised:
            return self._reply("behind", ballot=list(self.votes.promised), words="another ballot")
        if step == "prepare":
            self.votes = replace(self.votes, promised=ballot)
            return self._reply("promised", ballot=list(ballot))
        if step != "accept":
            raise RemoteProtocolError("a question about founding that this release does not know")
        if _directories(request).get(self.node_id, b"") not in (self._directory_id, self._late):
            return _refused(f"node {self.node_id} has another data directory now")
        self.votes = Votes(ballot, ballot, _id(request.get("cluster_id")))
        return self._reply("accepted", ballot=list(ballot))

    def _on_chosen(self, request: Message) -> Message:
        """Handle the announcement that the id is chosen."""
        directories = _directories(request)
        if directories.get(self.node_id) == self._directory_id:
            self._learn_result(_id(request.get("cluster_id")), directories)
            return self._reply("begun")
        return _refused("the cluster was founded without this directory")

    @property
    def _late(self) -> bytes | None:
        """This directory's id in a proposal made without its promise; None if that is invalid."""
        return b"" if self._source else None

    # ---- inside --------------------------------------------------------------------------------

    def _learn_result(self, cluster_id: bytes, directories: Mapping[int, bytes]) -> None:
        peers = {node: directories[node] for node in directories if node != self.node_id}
        self.result = Founded(cluster_id, peers)

    def _of_this_ballot(self, answers: Mapping[int, Message], state: str) -> dict[int, Message]:
        return {
            node: answer
            for node, answer in answers.items()
            if answer.get("state") == state
            and answer.get("node_id") == node
            and _ballot(answer.get("ballot")) == self._ballot
        }

    def _message(self, step: str) -> Message:
        return {
            "ask": "found",
            "step": step,
            "node_id": self.node_id,
            "directory_id": self._directory_id.hex(),
            "founders": self._list,
            "source": self._terms,
            "ballot": list(self._ballot),
            "cluster_id": self._candidate.hex(),
            "directories": {str(node): value.hex() for node, value in self._directories.items()},
        }

    def _reply(self, state: str, **more: Any) -> Message:
        result = self.result
        cluster_id = result.cluster_id if result is not None else self.votes.cluster_id
        directories = {} if result is None else {**result.peers, self.node_id: self._directory_id}
        return {
            "code": 200,
            "state": state,
            "node_id": self.node_id,
            "directory_id": self._directory_id.hex(),
            "source": self._source.hex(),
            "accepted": list(self.votes.accepted),
            "cluster_id": cluster_id.hex(),
            "directories": {str(node): value.hex() for node, value in directories.items()},
            **more,
        }


_ANOTHER_DIRECTORY = (
    "cluster {cluster} was founded with another data directory of node {node} (says node {other} "
    "at {at}). Is the volume of this node mounted? If its disk was lost, it must not come back "
    "under its id, because it has forgotten what it promised: run `quorate cluster remove {node}`, "
    "then let a new node join"
)
_WITHOUT_THIS_NODE = (
    "node {other} at {at} belongs to cluster {cluster}, which was founded without this data "
    "directory: start this node with --join {at} to enter that cluster, or give --cluster "
    "the addresses of new nodes only"
)
_NOT_ALL_LOST = "only some founders have --empty-data lost: give it to all of them"
_OTHER_SOURCE = (
    "its data directory was made from another source: make the directories of all founders from "
    "the same backup or surviving directory and with the same release, or start all of them with "
    "empty ones"
)


def _refused(reason: str) -> Message:
    return {"code": 409, "state": "refused", "words": reason}


def _ballot(found: object) -> Ballot:
    match found:
        case [int(number), int(node)] if 0 <= number < _ROUND_MAX and 0 <= node < 1 << 32:
            return Ballot(number, node)
    raise RemoteProtocolError("a malformed ballot")


def _id(text: object) -> bytes:
    try:
        found = bytes.fromhex(str(text))
    except ValueError:
        found = b""
    if len(found) != ID_BYTES:
        raise RemoteProtocolError("a malformed id")
    return found


def _directories(message: Message) -> dict[int, bytes]:
    found = message.get("directories")
    if not isinstance(found, dict):
        raise RemoteProtocolError("malformed directory ids")
    return {int(node): _id(text) for node, text in found.items() if str(node).isdecimal()}
