"""Seats: what a node with an empty directory does, which id it gets, and whom it replaces.

A *seat* is a peer address. It outlives the nodes that sit there: a machine or a pod keeps its
address when it loses its disk, but the node id goes with the disk (``node_ids.py``).

The node (``--id auto``) asks the addresses in its settings and calls ``choose_step``. The leader
calls ``fresh_id`` and ``check_seat``. Nothing here does I/O.

Invariants:
    * a node that has any sign of a cluster does not found one
    * an id that was ever used or reserved in this era is not given out
    * a member that answers the leader, or is linked to it, is not replaced
    * a replacement is one change through a joint configuration, so it needs a quorum of the old
      voters, among which the replaced member is counted and missing
"""

import itertools
from collections.abc import Callable, Collection, Mapping
from enum import Enum
from typing import NamedTuple

from quorate.cluster.steps import Message
from quorate.consensus.configuration import Configuration
from quorate.consensus.member_change import NewMember

ANY_ID = "auto"
"""In settings and in a request to join: the id is to be chosen."""

NO_ID = (1 << 32) - 1
"""In the hello of a node that has no id yet."""


class Step(Enum):
    """What a node without a cluster does next."""

    FOUND = "found"
    JOIN = "join"
    WAIT = "wait"


class Choice(NamedTuple):
    """The next step.

    Attributes:
        step: what to do.
        reason: why it waits.
        cluster_id: of the cluster to join, in hex.
        members: the addresses at which that cluster answered.
    """

    step: Step
    reason: str = ""
    cluster_id: str = ""
    members: tuple[str, ...] = ()


def choose_step(
    *,
    address: str,
    directory_id: str,
    founders: Collection[str],
    answers: Mapping[str, Message],
    cluster_sign: str,
) -> Choice:
    """Decide what a node does whose directory belongs to no cluster.

    Args:
        address: its peer address.
        directory_id: of its directory, in hex.
        founders: the addresses in ``--cluster``.
        answers: to the founding protocol's ``look``, by address; an error has only ``words``.
        cluster_sign: earlier evidence that a cluster exists; empty if there is none.
    """
    members = {at: answer for at, answer in answers.items() if answer.get("state") == "begun"}
    clusters = {str(answer.get("cluster_id")): at for at, answer in members.items()}
    if len(clusters) > 1:
        found = ", ".join(f"{at} to {cluster[:8]}" for cluster, at in sorted(clusters.items()))
        return Choice(Step.WAIT, f"the nodes in the settings belong to different clusters: {found}")
    is_founder = address in founders
    if is_founder and any(answer.get("yours") == directory_id for answer in members.values()):
        return Choice(
            Step.FOUND
        )  # the others founded it with this directory, which missed the news
    if members:
        return Choice(Step.JOIN, cluster_id=min(clusters), members=tuple(members))
    if cluster_sign:
        return Choice(
            Step.WAIT, f"{cluster_sign}, so this node founds none, but no member answers now"
        )
    missing = "; ".join(
        _error_at(at, answers.get(at, {}))
        for at in (founders if is_founder else answers)
        if at != address and answers.get(at, {}).get("state") != "new"
    )
    if not is_founder:
        return Choice(Step.WAIT, f"no cluster answers, and {address} is not a founder; {missing}")
    if missing:
        return Choice(Step.WAIT, f"a founder that does not answer may have a cluster; {missing}")
    return Choice(Step.FOUND)


def _error_at(address: str, answer: Message) -> str:
    error = str(answer.get("words") or "no answer")
    return error if error.startswith(address) else f"{address}: {error}"


def shows_removal(answer: Message, member_at: int | None) -> bool:
    """Whether the leader's answer to a dry run of a join proves that the node is out for good.

    Args:
        answer: from the leader of the node's cluster.
        member_at: the index of the node's own configuration, if that had it as a member before it
            asked; None for a node that is still joining.
    """
    absent_at = answer.get("absent_at")
    if not isinstance(absent_at, int):
        return False
    if member_at is None:
        return bool(answer.get("is_id_used"))
    return absent_at > member_at  # a deposed leader may not know yet that the node was added


def fresh_id(members: Collection[int], is_used: Callable[[int], bool]) -> int:
    """The id for a new node: the lowest unused one above all members."""
    highest = max(members) if max(members) < NO_ID // 2 else 0  # ids chosen by hand may be huge
    free = (node for node in itertools.count(highest + 1) if node not in members)
    return next(node for node in free if not is_used(node))


class Seat(NamedTuple):
    """Whether a new node may have its address.

    Attributes:
        replaces: the members there, which leave in the change that adds it.
        refusal: why it may not; empty if it may.
        is_temporary: asking again may help.
    """

    replaces: tuple[int, ...] = ()
    refusal: str = ""
    is_temporary: bool = False


def check_seat(
    new: NewMember,
    configuration: Configuration,
    addresses: Mapping[int, str],
    *,
    answering: Collection[int],
    linked: Collection[int],
) -> Seat:
    """Decide, at the leader, about the member that has the address of a new node.

    Args:
        new: the node that asks to join.
        configuration: in force.
        addresses: of the members.
        answering: the leader, and the members that it heard from within an election timeout.
        linked: the leader, and the members that it has a link to.
    """
    holders = tuple(node for node in configuration.members if addresses.get(node) == new.address)
    if not holders or new.node_id in configuration.members:
        return Seat()
    for node in holders:
        taken = f"address {new.address} belongs to node {node}"
        if node in answering and node in linked:
            return Seat(refusal=f"{taken}, which is running: stop it, or choose another address")
        if node in answering or node in linked:
            return Seat(refusal=f"{taken}, which may still be running", is_temporary=True)
        if configuration.is_changing:
            return Seat(refusal=f"{taken}, and another change is in progress", is_temporary=True)
        if (role := configuration.role(node)) != new.role.value:
            return Seat(
                refusal=f"{taken}, a {role}, which a {new.role.value} does not replace: give "
                f"--join-as {role}, or run `quorate cluster remove {node}` first"
            )
    return Seat(holders)
