"""Peer discovery: asks connected peers for the addresses of unreachable members.

After machines have moved, only one node may know all addresses. If its log is behind it cannot
lead, and the others reach only that node, so a cluster of five would never elect a leader.
Addresses learnt this way are dialled after all other known ones.
"""

from collections.abc import Iterable

from quorate.cluster.link_table import Link
from quorate.cluster.local_node import LocalNode
from quorate.cluster.steps import Message, Task, ask, sleep
from quorate.errors import QuorateError

ASKED = "addresses"
"""``{"ask": "addresses"}`` -> ``{"code": 200, "addresses": {"2": "10.0.0.2:2281"}}``"""

_ASK_SECONDS = 2.0
_PAUSE_SECONDS_MIN = 1.0
_PAUSE_SECONDS_MAX = 15.0


def search_members(node: LocalNode) -> Task[None]:
    """Poll connected peers, with exponential back-off, while any member is unreachable."""
    links, known, pause_seconds = node.links, list[int](), _PAUSE_SECONDS_MIN
    while True:
        yield from sleep(pause_seconds)
        links.dial_non_members(
            is_member=node.role() != "none", has_leader=bool(node.engine().leader)
        )
        missing = links.members_missing()
        pause_seconds = min(2 * pause_seconds, _PAUSE_SECONDS_MAX)
        if missing != known:
            known, pause_seconds = missing, _PAUSE_SECONDS_MIN
        for link in links.established() if missing else ():
            try:
                _, answer = yield from ask(
                    str(link.address), node.own, {"ask": ASKED}, _ASK_SECONDS
                )
            except QuorateError:
                continue
            links.learn_addresses(_addresses(answer), link.node_id)


def peer_addresses(links: Iterable[Link]) -> Message:
    """Build the answer: the addresses at which this node reaches its peers."""
    return {"code": 200, "addresses": {str(link.node_id): str(link.address) for link in links}}


def _addresses(answer: Message) -> dict[int, str]:
    """Parse an answer; empty if the member's release does not support the request."""
    found = answer.get("addresses")
    if not isinstance(found, dict):
        return {}
    return {int(node): str(found[node]) for node in found if str(node).isdecimal()}
