"""A node's state in the words of its engine's paper: Raft, Paxos Made Simple, ZAB."""

from __future__ import annotations

from typing import Any, NamedTuple

from quorate.learn.run_state import Node, node_name


class Words(NamedTuple):
    """What an engine calls an epoch, a place in the log, and a decided entry."""

    title: str
    epoch: str
    entry: str
    committed: str


class Standing(NamedTuple):
    """A node's role, and what else its paper says that it keeps, by name."""

    role: str
    facts: dict[str, str]


WORDS = {
    "raft": Words("Raft", "term", "entry", "committed"),
    "paxos": Words("Multi-Paxos", "ballot", "slot", "chosen"),
    "zab": Words("ZAB", "epoch", "proposal", "committed"),
}
_ROLES = {
    "paxos": {"follower": "acceptor", "pre-candidate": "canvassing", "candidate": "proposer"},
    "zab": {
        "follower": "following",
        "pre-candidate": "looking",
        "candidate": "looking",
        "leader": "leading",
    },
}


def role_name(engine: str, role: str) -> str:
    """An engine's word for a role of ``Node``."""
    return _ROLES.get(engine, {}).get(role, role)


def standing(name: str, node: Node, engine: Any) -> Standing:
    """Describe a node; ``engine`` is None while it is down."""
    role, vote = role_name(name, node.role), node_name(node.vote) if node.vote else "-"
    if name == "paxos":
        phase = {"candidate": "1", "leader": "2"}.get(node.role, "-")
        promise = f"ballot {node.epoch}" if node.epoch else "-"
        return Standing(role, {"phase": phase, "promise": promise})
    if name == "zab":
        if role == "following" and not node.leader:
            role = "looking"
        zxid = zxid_of(node.log, len(node.log))
        return Standing(
            role, {"phase": _zab_phase(node, engine), "epoch": str(node.epoch), "zxid": zxid}
        )
    return Standing(role, {"term": str(node.epoch), "vote": vote})


def zxid_of(log: list[int], index: int) -> str:
    """ZAB's name for a proposal: its epoch, and its number in that epoch."""
    return f"{log[index - 1]}:{log[:index].count(log[index - 1])}" if index else "-"


def _zab_phase(node: Node, engine: Any) -> str:
    if engine is None:
        return "-"
    if node.role == "leader":
        return "broadcast" if engine.state.is_established else "sync"
    if node.role == "follower" and node.leader:
        return "broadcast" if engine.synchronised_epoch == node.epoch else "sync"
    is_waiting = node.role == "follower" and node.vote and engine.accepted_epoch < node.epoch
    return "discovery" if node.role == "candidate" or is_waiting else "election"
