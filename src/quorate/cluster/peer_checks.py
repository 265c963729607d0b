"""Peer handshake validation: checks a hello and encodes the verdict.

Both sides of a link send a hello; the accepting side then sends its verdict on the control channel.
A node told that it has the wrong data directory stops, because it could otherwise vote twice or
lose acknowledged entries.

    welcome                   | 1
    refused                   | 2 | reason, utf-8      the dialler logs it and retries later
    wrong directory           | 3 | reason, utf-8      the dialler stops, if it trusts the sender

Addresses get reused, so the dialler first validates the node that answered. If it would refuse that
node (another cluster, an old copy of a directory), it ignores the verdict and tries the next
address. If that node has welcomed it but runs on a wrong directory, the dialler first sends a
verdict of its own: an old copy may know none of the current members, and so never dial one.

A node outside the local configuration may connect if it belongs to this cluster and announces an
address: a lagging member learns of membership changes from nodes it does not know yet (Raft
dissertation §4.2.2).

Known incarnations come from memory and the log; directory ids are on disk (``Store.check_peer``).
"""

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from quorate.cluster.seats import NO_ID
from quorate.cluster.steps import Task, random_bytes
from quorate.errors import DiskFull, RemoteProtocolError, WrongDirectory
from quorate.protocol.peer import Hello, common_version
from quorate.replication.incarnations import are_of_one_directory, start_of
from quorate.replication.log_state import LEVEL_MIN
from quorate.storage.identity import Identity

CONTROL_CHANNEL = 255
_WELCOME, _REFUSED, _WRONG_DIRECTORY = 1, 2, 3
_REASON_BYTES_MAX = 1000
_DIRECTORY_ID_BYTES = 16
OLD_COPY = "the directory is an old copy or a restored backup"
"""Marker in a reason. The refused node disables its directory permanently: each start raises the
incarnation, so the copy would eventually pass for the original.
"""
_WRONG_NODE, REFUSES = "the wrong node answers", "refuses this node"


class Refusal(NamedTuple):
    """Why a link is refused.

    ``is_final``: the refused node's data directory is the wrong one; it must stop.
    """

    reason: str
    is_final: bool


class DialOutcome(Enum):
    """The outcome of dialling a node."""

    LINKED = "linked"
    REFUSED = "refused"  # the expected node, but no link is possible now
    ANOTHER = "another"  # not the expected node; try another address
    COPY = "copy"  # the expected id on a wrong directory; send it ``verdict_on``, then as ANOTHER
    STOP = "stop"  # this node's data directory is the wrong one


def early_hello(identity: Identity, address: str) -> Task[Hello]:
    """The hello of a node that is starting: enough for requests, not for links."""
    return Hello(
        cluster_id=identity.cluster_id.hex() if identity.is_founded else "",
        node_id=identity.node_id,
        directory_id=identity.directory_id.hex(),
        incarnation=identity.incarnation,
        boot_nonce=int.from_bytes((yield from random_bytes(8))) >> 1,
        address=address,
    )


def encode_verdict(refusal: Refusal | None) -> bytes:
    """The payload of a control frame: welcome, or why not."""
    if refusal is None:
        return bytes((_WELCOME,))
    kind = _WRONG_DIRECTORY if refusal.is_final else _REFUSED
    return bytes((kind,)) + refusal.reason.encode()[:_REASON_BYTES_MAX]


def verdict_on(reason: str) -> Refusal:
    """What the dialler tells a node, given the reason for the outcome COPY."""
    return Refusal(reason.removeprefix(f"{_WRONG_NODE}: "), is_final=True)


def decode_verdict(payload: bytes) -> Refusal | None:
    """Inverse of ``encode_verdict``.

    Raises:
        RemoteProtocolError: these bytes are not a verdict.
    """
    kind = payload[0] if payload else 0
    if kind == _WELCOME:
        return None
    if kind not in (_REFUSED, _WRONG_DIRECTORY) or len(payload) > 1 + _REASON_BYTES_MAX:
        raise RemoteProtocolError("a malformed answer to a hello")
    return Refusal(payload[1:].decode("utf-8", "replace"), kind == _WRONG_DIRECTORY)


class PeerChecks:
    """Validates hellos by cluster, node id, data directory, incarnation and process.

    Args:
        own: this node's hello.
        check_directory: stores a peer's directory id durably; raises WrongDirectory if a different
            one is stored for that node.
        incarnation_of: a node's newest incarnation in the log, or 0. Detects an old copy even after
            all other nodes have restarted.
        started: called with the node id and incarnation of a peer whose identity is valid.
        why_not: why a node with this maximum feature level cannot take part; empty if it can.
    """

    def __init__(
        self,
        own: Hello,
        check_directory: Callable[[int, bytes], None],
        incarnation_of: Callable[[int], int] = lambda _: 0,
        started: Callable[[int, int], None] = lambda *_: None,
        why_not: Callable[[int, str], str] = lambda _level, _who: "",
    ) -> None:
        self.own = own
        self._why_not = why_not
        self._check_directory = check_directory
        self._incarnation_of = incarnation_of
        self._started = started
        self._newest: dict[int, tuple[int, int]] = {}  # node -> (incarnation, boot nonce)

    def check(self, hello: Hello, linked: Hello | None) -> Refusal | None:
        """Validate a peer's hello and remember the peer; return None if it may connect.

        Args:
            hello: the peer's hello.
            linked: the hello of an existing link from the same node, if any. Its process is still
                alive, so a later start must come from a copied directory (or the old link's failure
                is not detected yet, which a retry resolves).

        Raises:
            RemoteProtocolError: the hello is malformed.
        """
        refusal = self._refusal_of_node(hello, linked)
        reason = "" if refusal else self._why_not(hello.level, f"node {hello.node_id}")
        # A final refusal stops the peer. One upgraded node must not stop a whole older cluster.
        return Refusal(reason, is_final=hello.level >= LEVEL_MIN) if reason else refusal

    def _refusal_of_node(self, hello: Hello, linked: Hello | None) -> Refusal | None:
        own = self.own
        if common_version(own, hello) is None:
            older, newer = sorted((own, hello), key=lambda one: one.version)
            return Refusal(
                f"node {hello.node_id} speaks {hello.versions} of the protocol between nodes, node "
                f"{own.node_id} {own.versions}, and none is common: bring node {older.node_id} to "
                f"a release that speaks {newer.versions}, by way of a release that speaks both if "
                "it must not stop (docs/operations/compatibility.md)",
                is_final=False,
            )
        if hello.cluster_id != own.cluster_id:
            return Refusal(
                f"node {own.node_id} belongs to cluster {own.cluster_id[:8]}, node "
                f"{hello.node_id} to {hello.cluster_id[:8]}: correct the addresses in their "
                "settings, and check that each has its own data directory; or, if one cluster was "
                "recovered or restored from the other, stop all nodes of the old one",
                is_final=False,
            )
        if hello.engine != own.engine:
            return Refusal(
                f"node {hello.node_id} runs the engine {hello.engine!r}, node {own.node_id} runs "
                f"{own.engine!r}: give all nodes the same --engine",
                is_final=False,
            )
        if hello.node_id == own.node_id:
            return Refusal(
                f"node id {hello.node_id} is this node's own id: check --id and --cluster; two "
                "nodes may have been given one id",
                is_final=False,
            )
        return self._refusal_of_directory(hello) or self._refusal_of_start(hello, linked)

    def check_answer(
        self, node_id: int, hello: Hello, refusal: Refusal | None, linked: Hello | None
    ) -> tuple[DialOutcome, str]:
        """Classify the reply of a dialled node; return the outcome and its reason.

        Args:
            node_id: the expected node.
            hello: of the node that answered.
            refusal: its verdict on this node; None: welcome.
            linked: as for ``check``.

        Raises:
            RemoteProtocolError: the hello is malformed.
        """
        is_new = hello.node_id == NO_ID and not hello.cluster_id
        if hello.node_id != node_id and not is_new:
            return DialOutcome.ANOTHER, f"{_WRONG_NODE}: it is node {hello.node_id}, not {node_id}"
        if refusal is not None and not hello.cluster_id:  # it has no cluster yet
            return DialOutcome.ANOTHER, f"{REFUSES}: {refusal.reason}"
        objection = self._refusal_of_node(hello, linked)
        if objection is not None and (
            objection.is_final or hello.cluster_id != self.own.cluster_id
        ):
            is_told = objection.is_final and refusal is None
            answered = DialOutcome.COPY if is_told else DialOutcome.ANOTHER
            return answered, f"{_WRONG_NODE}: {objection.reason}"
        if refusal is not None:
            is_believed = refusal.is_final and objection is None
            answered = DialOutcome.STOP if is_believed else DialOutcome.REFUSED
            return answered, f"{REFUSES}: {refusal.reason}"
        if objection is not None:
            return DialOutcome.REFUSED, objection.reason
        if reason := self._why_not(hello.level, f"node {node_id}"):
            return DialOutcome.REFUSED, reason
        return DialOutcome.LINKED, ""

    def _refusal_of_directory(self, hello: Hello) -> Refusal | None:
        try:
            directory_id = bytes.fromhex(hello.directory_id)
        except ValueError:
            directory_id = b""
        if len(directory_id) != _DIRECTORY_ID_BYTES:
            raise RemoteProtocolError("a hello with a malformed directory id")
        try:
            self._check_directory(hello.node_id, directory_id)
        except WrongDirectory as error:
            return Refusal(str(error), is_final=True)
        except DiskFull as error:
            reason = f"node {self.own.node_id} cannot record the directory id of its peer: {error}"
            return Refusal(reason, is_final=False)
        return None

    def _refusal_of_start(self, hello: Hello, linked: Hello | None) -> Refusal | None:
        known_incarnation, known_nonce = self._newest.get(hello.node_id, (0, hello.boot_nonce))
        start, logged = start_of(hello.incarnation), self._incarnation_of(hello.node_id)
        newest = known_incarnation
        if are_of_one_directory(hello.incarnation, logged):
            newest = max(newest, logged)
        if hello.incarnation < newest:
            return Refusal(
                f"node {hello.node_id} says this is start {start} of its data directory, but start "
                f"{start_of(newest)} was seen: {OLD_COPY}; use the newest one, or replace the node",
                is_final=True,
            )
        if hello.incarnation == known_incarnation and hello.boot_nonce != known_nonce:
            return Refusal(
                f"two processes say they are start {start} of node {hello.node_id}: "
                "the data directory was copied; stop one of them permanently. If only one runs, "
                "its directory is an old copy: use the newest one, or replace the node",
                is_final=True,
            )
        if linked is not None and linked.incarnation != hello.incarnation:
            return Refusal(
                f"start {start_of(linked.incarnation)} of node {hello.node_id} is still linked, "
                f"start {start} must wait until it is gone: if this lasts, the data directory was "
                "copied and both are running; stop one of them permanently",
                is_final=False,
            )
        self._newest[hello.node_id] = (hello.incarnation, hello.boot_nonce)
        self._started(hello.node_id, hello.incarnation)
        return None
