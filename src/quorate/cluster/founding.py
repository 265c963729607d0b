"""Founding: a node with an empty directory agrees on a cluster id with the other founders.

``founding_paxos.py`` has the protocol; this module adds disk, requests and timeouts.

A founder first listens. If a member of a cluster dials its address, it has lost its data or runs on
an old copy of a restore, and it neither proposes nor accepts a new cluster id.

    several founders    all nodes in ``--cluster`` must answer; of restored ones, a majority. One
                        that was dialled waits for a founder that knows the cluster
    a single founder    exits if it was dialled

An initialised node that is its own majority probes the peer addresses in its settings before
serving: with the wrong volume mounted, it would answer another cluster's clients.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf

from quorate.cluster import steps
from quorate.cluster.addresses import start_wait_ms
from quorate.cluster.founding_paxos import Founding, Votes
from quorate.cluster.peer_checks import early_hello
from quorate.cluster.steps import Message, Signal, Task, at_once, log, now
from quorate.consensus.settings import EngineSettings
from quorate.errors import QuorateError, WrongDirectory
from quorate.events import ALONE_UNCHECKED, FOUNDED, FOUNDING_WAITS
from quorate.protocol.peer import Hello
from quorate.replication.incarnations import era_of
from quorate.storage.disk import Disk
from quorate.storage.identity import VOTES_NAME, Identity, save_identity
from quorate.storage.whole_file import read_whole, replace_whole

_ASK_SECONDS = 2.0
_PAUSE_SECONDS_MIN = 0.1
_PAUSE_SECONDS_MAX = 1.0
_SILENT_SECONDS = 0.5
"""Delay between listening and logging missing founders, which rarely start at the same instant."""

_TURN_SECONDS = 3.0
"""Head start in proposing that a founder gives each founder with a lower id."""

LISTEN_SECONDS = 1.1
"""How long an empty founder listens; members dial an address that refuses once a second."""

_PEER_CHECK_SECONDS = 10.0
_REPLACE = (
    "remove the member there (`quorate cluster remove`) and let a new node join; if that cluster "
    "has no majority left, run `quorate cluster recover` on its newest directory"
)
EMPTY_DIRECTORY = "starts with an empty data directory"


def found(
    disk: Disk,
    identity: Identity,
    founders: Mapping[int, str],
    address: str,
    listen: str,
    *,
    election_timeout_ms: int = EngineSettings().election_timeout_ms,
) -> Task[Identity]:
    """Found the cluster with the other founders; return the identity with the cluster id.

    Args:
        disk: the data directory, not yet part of a cluster.
        identity: its identity, already durable.
        founders: their peer addresses.
        address: where others dial this node; may be empty.
        listen: where it listens for them; empty if it does not.
        election_timeout_ms: the node's; on a slower network, restored founders listen longer.

    Raises:
        WrongDirectory: this directory must not take part; the message says why.
        DiskFailed: the directory cannot be written.
        OSError: the peer address cannot be bound.
    """
    own = yield from early_hello(identity, address)
    founder = _Founder(disk, identity, founders, own)
    seconds = start_wait_ms(election_timeout_ms) / 1000 if identity.is_restored else LISTEN_SECONDS
    if len(founders) > 1:
        refusal = "waits until its cluster is founded"
        running = founder.run(seconds)
        return (yield from steps.listening(own, founder.answer, refusal, running, founder.dialled))
    if listen:
        yield from _listen_alone(own, address or listen, seconds, is_restored=identity.is_restored)
    return (yield from founder.run(0))


class _Founder:
    """Runs the founding protocol for one node and persists its votes."""

    def __init__(
        self, disk: Disk, identity: Identity, founders: Mapping[int, str], own: Hello
    ) -> None:
        self._disk = disk
        self._identity = identity
        self._founders = sorted(founders)
        self._own = own
        votes = read_whole(disk, VOTES_NAME)
        self._founding = Founding(
            node_id=identity.node_id,
            directory_id=identity.directory_id,
            founders=founders,
            source=identity.files_id if identity.is_restored else b"",
            votes=Votes.decode(votes, VOTES_NAME) if votes is not None else None,
        )
        self._votes = self._founding.votes
        self._woken = Signal()
        self._heard: Mapping[int, Message] = {}
        self._quiet_at = inf  # by then, members that expect this node have dialled it
        self._objection = ""  # one has

    def dialled(self, hello: Hello) -> None:
        """Note a node that has tried to link to this one."""
        is_restored = self._identity.is_restored
        if not self._objection and _expects_member(hello, self._own, is_restored=is_restored):
            self._objection = _objection(hello, self._own.address, is_restored=is_restored)
            self._woken.set()  # it may be a founder whose announcement was lost

    def run(self, listen_seconds: float) -> Task[Identity]:
        """Poll the other founders until the cluster is founded."""
        founding, logged, pause_seconds = self._founding, "", _PAUSE_SECONDS_MIN
        self._quiet_at = (yield from now()) + listen_seconds
        while True:
            self._woken.clear()
            announcement = None
            if self._may_propose((yield from now()) - self._quiet_at):
                announcement = yield from self._propose()
            else:
                self._heard = yield from self._ask(founding.probe())
                founding.learn(self._heard)
            if founding.refusal:
                raise WrongDirectory(founding.refusal)
            if founding.result is not None:
                self._save()
                cluster, names = self._identity.cluster_id.hex(), map(str, self._founders)
                yield from log(FOUNDED, cluster=cluster[:8], founders=", ".join(names))
                if announcement is not None:
                    yield from self._ask(announcement)
                return self._identity
            missing = founding.missing(self._heard)
            if self._objection:
                missing = f"{missing or 'a founder that knows the cluster'}; {self._objection}"
            waited_seconds = (yield from now()) - self._quiet_at
            if missing not in ("", logged) and waited_seconds > _SILENT_SECONDS:
                logged = missing
                yield from log(FOUNDING_WAITS, words=missing)
            if waited_seconds < 0:
                yield from steps.wait(self._woken, _PAUSE_SECONDS_MIN)
            elif not (yield from steps.wait(self._woken, pause_seconds)):
                pause_seconds = min(pause_seconds * 2, _PAUSE_SECONDS_MAX)

    def answer(self, request: Message) -> Task[Message]:
        """Answer another founder, after persisting any promise."""
        if request.get("ask") != "found":
            return {"code": 503, "words": "the cluster of this node is not founded yet"}
        if request.get("step") in ("prepare", "accept") and self._founding.result is None:
            if self._objection:
                return {"code": 503, "words": "a running cluster has dialled it; see its log"}
            if (yield from now()) < self._quiet_at:
                return {"code": 503, "words": "it still listens for a running cluster"}
        try:
            answer = self._founding.answer(request)
        except QuorateError as error:
            return {"code": 400, "words": str(error)}
        self._save()
        heard = [node for node, answer in self._heard.items() if "state" in answer]
        is_news = request.get("step") == "look" and request.get("node_id") not in heard
        if self._founding.result is not None or is_news:
            self._woken.set()  # that founder was missing until now
        return answer

    def _may_propose(self, waited_seconds: float) -> bool:
        """The lowest id proposes; if not all founders are needed, the lowest reachable one."""
        if waited_seconds < 0 or self._objection:
            return False
        before = [node for node in self._founders if node < self._identity.node_id]
        if not before:
            return True
        if self._founding.quorum == len(self._founders):
            return False  # the lowest one must take part anyway
        if not self._heard:
            return False  # not yet known which founders are up
        return (
            not any(node in self._heard and "state" in self._heard[node] for node in before)
            or waited_seconds > len(before) * _TURN_SECONDS
        )

    def _propose(self) -> Task[Message | None]:
        """Run one ballot; return the message to broadcast if it succeeded."""
        founding = self._founding
        request: Message | None = founding.prepare((yield from steps.random_bytes(16)))
        for phase in (founding.propose, founding.choose):
            assert request is not None
            self._save()
            self._heard = yield from self._ask(request)
            request = phase(self._heard)
            if request is None:
                break
        return request

    def _ask(self, request: Message) -> Task[dict[int, Message]]:
        """Ask all other founders; return the answer or error of each."""
        others = self._founding.others
        answers = yield from ask_founders(others.values(), self._own, request)
        return dict(zip(others, answers, strict=True))

    def _save(self) -> None:
        """Persist the votes, or the cluster id once it is chosen."""
        votes, result = self._founding.votes, self._founding.result
        if result is not None and not self._identity.is_founded:
            self._identity = self._identity.founded(result.cluster_id, result.peers.items())
            save_identity(self._disk, self._identity)
            if VOTES_NAME in self._disk.names():
                self._disk.remove(VOTES_NAME)
        elif result is None and votes != self._votes:
            replace_whole(self._disk, VOTES_NAME, "founding.tmp", votes.encode())
            self._votes = votes


def _expects_member(caller: Hello, own: Hello, *, is_restored: bool) -> bool:
    """Whether a node that dials speaks for a cluster, other than one that a restore replaces."""
    is_replaced = is_restored and era_of(caller.incarnation) < era_of(own.incarnation)
    return bool(caller.cluster_id) and caller.node_id != own.node_id and not is_replaced


def _objection(caller: Hello, address: str, *, is_restored: bool) -> str:
    """Why a node that was dialled founds nothing, and what its operator can do."""
    if is_restored:
        return (
            f"the data directory is as a restore left it, but node {caller.node_id} of the "
            f"restored cluster {caller.cluster_id[:8]} looks for a member at {address}. If this is "
            f"an old copy, {_REPLACE}. Only to discard that cluster and its writes, stop all its "
            "nodes and start this one again"
        )
    return (
        f"the data directory is empty, but node {caller.node_id} of cluster "
        f"{caller.cluster_id[:8]} looks for a member at {address}: is the volume of this node "
        f"mounted? If its disk was lost, {_REPLACE}. To found another cluster beside it, give this "
        "node another --peer-listen"
    )


def _listen_alone(own: Hello, address: str, seconds: float, *, is_restored: bool) -> Task[None]:
    """Refuse to found a cluster where members of another one expect a member.

    Raises:
        WrongDirectory: they do.
    """
    callers: list[Hello] = []
    called = Signal()

    def dialled(hello: Hello) -> None:
        if _expects_member(hello, own, is_restored=is_restored):
            callers.append(hello)
            called.set()

    def answer(_: Message) -> Task[Message]:
        return at_once({"code": 503, "words": "this node starts"})

    refusal = "starts a restored cluster" if is_restored else EMPTY_DIRECTORY
    yield from steps.listening(own, answer, refusal, steps.wait(called, seconds), dialled)
    if callers:
        raise WrongDirectory(_objection(callers[0], address, is_restored=is_restored))


def check_peer_cluster(identity: Identity, address: str, listed: Iterable[str]) -> Task[None]:
    """Check the cluster id at the listed peer addresses of a node that is the only voter.

    Raises:
        WrongDirectory: a node of another cluster answers.
    """
    own = yield from early_hello(identity, address)
    request = {"ask": "found", "step": "look", "node_id": identity.node_id}
    others = [other for other in listed if other != address]
    deadline = (yield from now()) + _PEER_CHECK_SECONDS
    while others:
        for other in others:
            answer = yield from _ask_founder(other, own, request)
            cluster_id = str(answer.get("cluster_id", ""))
            if answer.get("state") != "begun":
                continue
            if cluster_id == own.cluster_id:
                return
            raise WrongDirectory(
                f"this data directory belongs to cluster {own.cluster_id[:8]}, but the node at "
                f"{other}, which the settings name, to cluster {cluster_id[:8]}: is the right "
                "volume mounted? Check --data, --cluster and --join"
            )
        if (yield from now()) > deadline:
            yield from log(ALONE_UNCHECKED, addresses=", ".join(others))
            return
        yield from steps.sleep(_PAUSE_SECONDS_MAX)


def ask_founders(addresses: Iterable[str], own: Hello, request: Message) -> Task[list[Message]]:
    """Ask all addresses at once; return the answer of each, or its error as an answer."""
    return steps.gather(_ask_founder(address, own, request) for address in addresses)


def _ask_founder(address: str, own: Hello, request: Message) -> Task[Message]:
    try:
        hello, answer = yield from steps.ask(address, own, request, _ASK_SECONDS)
    except QuorateError as error:
        return {"words": str(error)}
    if answer.get("code") == 400 and hello.cluster_id:
        return {"words": "it runs a release that founds clusters in another way: use one release"}
    return answer


def answer_founded(identity: Identity, request: Message) -> Message:
    """The reply to any founding request, from a node that already belongs to a cluster."""
    node = request.get("node_id")
    known = {**dict(identity.peers), identity.node_id: identity.directory_id}
    asked = str(request.get("founders")).split(",")
    founders = {int(text) for each in asked if (text := each.partition("=")[0]).isdecimal()}
    yours = known.get(node, b"") if isinstance(node, int) else b""
    return {
        "code": 200,
        "state": "begun",
        "node_id": identity.node_id,
        "cluster_id": identity.cluster_id.hex(),
        "source": identity.files_id.hex() if identity.is_restored else "",
        "yours": yours.hex(),
        "directories": {str(one): known[one].hex() for one in sorted(founders & set(known))},
    }
