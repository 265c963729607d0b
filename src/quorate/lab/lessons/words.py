"""A node's state in the words of its engine's paper: Raft, Paxos Made Simple, ZAB."""

import re
from typing import Any, NamedTuple

from quorate.consensus.registry import inspector
from quorate.lab.lessons.run_state import Node, node_name

TITLES = {"raft": "Raft", "paxos": "Multi-Paxos", "zab": "ZAB"}


class Standing(NamedTuple):
    """A node's role, and what else its paper says that it keeps, by name."""

    role: str
    facts: dict[str, str]


def word(name: str, common: str) -> str:
    """An engine's word for "epoch", "entry" or "committed"."""
    return inspector(name).vocabulary().get(common, common)


def in_words_of(name: str, text: str) -> str:
    """A checker's text, with this engine's words for epochs, entries and commits."""
    if name == "paxos":  # an entry with a number is a slot, and one without is its value
        text = re.sub(r"\bentry\b(?! \d)", "value", text)
    text = re.sub(r"\b(epoch|entry|committed)", lambda found: word(name, found[0]), text)
    return re.sub(r"\b([Aa])n (?=term|ballot|value|proposal)", r"\1 ", text)


def standing(name: str, node: Node, engine: Any) -> Standing:
    """Describe a node of the engine ``name``; ``engine`` is None while it is down."""
    role = inspector(name).vocabulary().get(f"{node.role} role", node.role)
    if name == "paxos":
        phase = {"candidate": "1", "leader": "2"}.get(node.role, "-")
        promise, accepted = (f"ballot {it}" if it else "-" for it in (node.epoch, node.accepted))
        return Standing(role, {"phase": phase, "promise": promise, "accepted": accepted})
    if name == "zab":
        roles = {"leader": "leading", "follower": "following" if node.leader else "looking"}
        facts = {"phase": _zab_phase(node, engine), "epoch": str(node.epoch)}
        return Standing(roles.get(role, role), facts | {"zxid": zxid_of(node.log, len(node.log))})
    vote = node_name(node.vote) if node.vote else "-"
    return Standing(role, {"term": str(node.epoch), "vote": vote})


def zxid_of(log: list[int], index: int) -> str:
    """ZAB's name for a proposal: its epoch and its index."""
    return f"{log[index - 1]}:{index}" if index else "-"


def _zab_phase(node: Node, engine: Any) -> str:
    if engine is None:
        return "-"
    if node.role == "leader":
        return "broadcast" if engine.state.is_established else "sync"
    if node.role == "follower" and node.leader:
        return "broadcast" if engine.synchronised_epoch == node.epoch else "sync"
    has_promised = node.role == "follower" and node.vote and node.accepted < node.epoch
    return "discovery" if node.role == "candidate" or has_promised else "election"
