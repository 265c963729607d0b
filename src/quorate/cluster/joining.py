"""Joining: a new node asks a running cluster to add it, and retries until it is a member.

There are two steps, because the directory must be initialised before the node is a member, but not
if the node cannot become one:

1. ``ask_permission``, with an empty directory: learns the cluster id and the first incarnation, and
   checks that the node id is free. Only then is the directory initialised.
2. ``join``, once the node listens: asks to be added. The leader (``join_admission.py``) catches the
   node up and promotes it. If it abandons the change (the node was cut off), the node asks again.

After a restart, a "joined" directory without a configuration resumes at step 2. Temporary refusals
are logged and retried; a permanent one stops the node. With ``--id auto``, step 1 is in
``auto_id.py``, and the node never gives up.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from quorate.cluster.local_node import LocalNode
from quorate.cluster.peer_checks import early_hello
from quorate.cluster.steps import Message, Reply, Task, ask, log, now, random_bytes, sleep
from quorate.errors import NoQuorum, QuorateError, SettingsError, WrongDirectory
from quorate.events import CATCHING_UP, JOIN_WAITS, JOINING
from quorate.events import JOINED as JOINED_EVENT
from quorate.protocol.peer import Hello
from quorate.replication.incarnations import INCARNATION_MAX
from quorate.storage.disk import Disk
from quorate.storage.identity import NOT_FOUNDED, Identity, forget_founder, save_identity

JOINED = "joined"
"""Founding text of a node that was added to a running cluster."""

_ASK_SECONDS = 25.0
_PAUSE_SECONDS = 1.0
_CHECK_SECONDS = 0.2
_ASK_AGAIN_SECONDS = 10.0
_PERCENT_STEP = 10
_ATTEMPTS_MAX = 10  # consecutive rounds without any answer


class JoinSettings(NamedTuple):
    """How a node asks to join.

    Attributes:
        seeds: the peer addresses at which it asks.
        role: the value of ``--join-as``.
        level: the highest feature level that it can apply.
        is_id_auto: it never gives up.
    """

    seeds: tuple[str, ...]
    role: str
    level: int
    is_id_auto: bool = False


def ask_permission(
    disk: Disk, node_id: int, address: str, settings: JoinSettings
) -> Task[Identity]:
    """Ask the cluster whether this node id may join, then initialise the directory for it.

    Raises:
        SettingsError: refused; nothing changed.
        NoQuorum: no member answers; nothing changed, a retry may help.
        DiskFailed: starting again is safe.
    """
    directory_id = yield from random_bytes(16)
    own = yield from early_hello(Identity(NOT_FOUNDED, node_id, directory_id), address)
    permission = yield from ask_until_accepted(settings, own, dry_run=True)
    return prepare_joiner(disk, node_id, directory_id, permission)


def prepare_joiner(disk: Disk, node_id: int, directory_id: bytes, permission: Reply) -> Identity:
    """Initialise a directory that belongs to no cluster, and return its identity.

    Raises:
        SettingsError: the permission is malformed; nothing changed.
        DiskFailed: calling again is safe.
    """
    hello, answer = permission
    first, files_id = answer.get("first_incarnation"), answer.get("files_id")
    if not isinstance(first, int) or not 1 <= first <= INCARNATION_MAX:
        raise SettingsError(f"--join: node {hello.node_id} sent an invalid incarnation: {first!r}")
    identity = Identity(
        _id(hello.cluster_id),
        node_id,
        directory_id,
        first - 1,
        founding=JOINED,
        files_id=_id(files_id),
    )
    forget_founder(disk)
    save_identity(disk, identity)
    return identity


def join(node: LocalNode, settings: JoinSettings) -> Task[None]:
    """Ask to be added until this node is a member, and no change of voters is pending.

    It also returns if the node was a member, and was removed between two checks.

    Raises:
        SettingsError: refused.
        NoQuorum: no member answers.
        WrongDirectory: the addresses lead to another cluster.
    """
    own = node.own
    while _is_joining(node):
        if node.role() == "none":
            yield from log(JOINING, cluster=own.cluster_id[:8])
            yield from ask_until_accepted(settings, own, dry_run=True)
            yield from ask_until_accepted(settings, own, dry_run=False)
        yield from _log_progress(node)
    if _is_settled(node):
        yield from log(JOINED_EVENT, node_id=own.node_id, role=node.role())


def _log_progress(node: LocalNode) -> Task[None]:
    """Return when the addition is complete, or seems to have been abandoned."""
    deadline, logged = (yield from now()) + _ASK_AGAIN_SECONDS, -_PERCENT_STEP
    while _is_joining(node):
        engine = node.engine()
        percent = 100 * node.replica.applied_index // max(1, engine.commit_index)
        if node.role() == "none":
            if (yield from now()) > deadline:
                return
        elif engine.leader and percent >= logged + _PERCENT_STEP:
            logged = percent
            yield from log(CATCHING_UP, percent=percent)
        yield from sleep(_CHECK_SECONDS)


def _is_settled(node: LocalNode) -> bool:
    return node.role() != "none" and not node.configuration().is_changing


def _is_joining(node: LocalNode) -> bool:
    """An addition that the leader has abandoned is not a removal, and is asked for again."""
    is_out = node.engine().membership.standing == "removed"
    has_left = is_out and node.own.node_id in node.replica.removed_members()
    return not (_is_settled(node) or has_left)


def join_request(settings: JoinSettings, own: Hello, *, dry_run: bool) -> Message:
    """Build the request to be added."""
    return {
        "ask": "join",
        "node_id": own.node_id,
        "address": own.address,
        "directory_id": own.directory_id,
        "incarnation": own.incarnation,  # 0: the directory does not exist yet
        "cluster_id": own.cluster_id,  # empty until the first dry run has returned it
        "role": settings.role,
        "dry_run": dry_run,
        "level": settings.level,
    }


def ask_until_accepted(settings: JoinSettings, own: Hello, *, dry_run: bool) -> Task[Reply]:
    """Ask the members in turn until one accepts the request to join.

    Raises:
        SettingsError: the request was refused.
        NoQuorum: no member answered in ``_ATTEMPTS_MAX`` rounds.
        WrongDirectory: only another cluster answers.
    """
    request = join_request(settings, own, dry_run=dry_run)
    logged, attempts = "", 0
    while attempts < _ATTEMPTS_MAX or settings.is_id_auto:
        hello, answer = yield from ask_any_member(settings.seeds, own, request)
        attempts = attempts + 1 if hello is None else 0
        code, reason = answer.get("code"), str(answer.get("words"))
        is_accepted = code in (200, 202)
        is_final = code not in (503, 504) and not answer.get("retry") and not settings.is_id_auto
        if hello is not None and (is_accepted or is_final):
            if _is_foreign(hello, own):
                raise WrongDirectory(
                    f"this data directory belongs to cluster {own.cluster_id[:8]}, but --join "
                    f"leads to cluster {hello.cluster_id[:8]}: check --data and --join"
                )
            if is_accepted:
                return Reply(hello, answer)
            raise SettingsError(f"--join: node {hello.node_id} refuses: {reason}")
        if reason != logged:
            logged = reason
            yield from log(JOIN_WAITS, words=reason)
        yield from sleep(_PAUSE_SECONDS)
    raise NoQuorum(f"--join: {logged}; nothing happened")


def ask_any_member(
    addresses: Iterable[str], own: Hello, request: Message
) -> Task[tuple[Hello | None, Message]]:
    """Return the first answer other than 503; else the last answer or error.

    Another cluster's answer counts only if there is no other: one address may have gone astray.
    """
    last: tuple[Hello | None, Message] = (None, {"words": "no member answers"})
    for address in addresses:
        try:
            hello, answer = yield from ask(address, own, request, _ASK_SECONDS)
        except QuorateError as error:
            if last[0] is None:
                last = (None, {"words": str(error)})
            continue
        is_foreign = _is_foreign(hello, own)
        if last[0] is None or not is_foreign:
            last = (hello, answer)
        if answer.get("code") != 503 and not is_foreign:
            break
    return last


def _is_foreign(peer: Hello, own: Hello) -> bool:
    return bool(own.cluster_id and peer.cluster_id) and peer.cluster_id != own.cluster_id


def _id(text: object) -> bytes:
    """Sixteen bytes from their hexadecimal digits.

    Raises:
        SettingsError: the text is malformed.
    """
    with suppress(ValueError):
        if len(found := bytes.fromhex(str(text))) == 16:
            return found
    raise SettingsError("--join: the node there sent no cluster id")
