"""Updates a member's address in the log after it has been reached elsewhere for a while.

``addresses.py`` decides from the established links which members have moved. The logged address is
then dialled once more. Unless the member answers there too, the leader logs the new address, as for
``quorate cluster move``.

The leader acts first. Followers ask it a few seconds later, which covers the leader's own address
and members that it cannot reach.
"""

from quorate.cluster.addresses import WORKED_MS_MIN, Address, Found, outdated
from quorate.cluster.link_table import Link
from quorate.cluster.local_node import LocalNode
from quorate.cluster.steps import Handler, Task, ask, gather, log, now, sleep
from quorate.consensus.registry import has_fixed_membership
from quorate.errors import QuorateError
from quorate.events import MEMBER_MOVED
from quorate.protocol.peer import Hello

_CHECK_SECONDS = 1.0
_ASK_SECONDS = 2.0
_PAUSE_SECONDS = 10.0  # after each attempt
_LEADER_FIRST_MS = 5_000


def update_addresses(node: LocalNode, ask_leader: Handler) -> Task[None]:
    """Compare the log with where members are, and have the leader log those that moved."""
    # Members that also answer at their logged address: their boot nonce, and that address.
    reached: dict[int, tuple[int, Address | None]] = {}
    while not has_fixed_membership(node.own.engine):
        yield from sleep(_CHECK_SECONDS)
        logged = node.member_addresses()
        links = {
            link.node_id: link
            for link in node.links.members_linked()
            if reached.get(link.node_id) != (link.hello.boot_nonce, logged.get(link.node_id))
        }
        moved = _moved(node, links, logged, (yield from now()))
        if not moved:
            continue
        hellos = yield from gather(_hello_at(logged.get(each), node.own) for each in moved)
        for member, hello in zip(list(moved), hellos, strict=True):
            link, old = links[member], logged.get(member)
            if not link.is_established or str(link.address) != moved[member]:
                del moved[member]  # it was lost meanwhile
            elif hello is not None and _process(hello) == _process(link.hello):
                reached[member] = (hello.boot_nonce, old)
                del moved[member]
            else:
                yield from log(MEMBER_MOVED, member=member, address=moved[member], logged=old)
        if moved:
            addresses = {str(member): address for member, address in moved.items()}
            yield from ask_leader({"ask": "change", "change": {"addresses": addresses}})
            yield from sleep(_PAUSE_SECONDS)


def _moved(
    node: LocalNode, links: dict[int, Link], logged: dict[int, Address], now_seconds: float
) -> dict[int, str]:
    """New addresses of moved members; empty while the configuration cannot be changed."""
    engine = node.engine()
    if not engine.leader or engine.membership.in_progress or not engine.membership.is_committed:
        return {}
    found = [
        Found(
            member,
            str(link.address),
            int((now_seconds - link.established_seconds) * 1000),
            link.hello.began_with,
        )
        for member, link in sorted(links.items())
        if link.hello is not None
    ]
    worked_ms_min = WORKED_MS_MIN + (0 if engine.leader == node.own.node_id else _LEADER_FIRST_MS)
    texts = {member: str(address) for member, address in logged.items()}
    return outdated(texts, found, worked_ms_min=worked_ms_min)


def _hello_at(address: Address | None, own: Hello) -> Task[Hello | None]:
    """The hello of the node at this address, if one answers."""
    if address is None:
        return None
    try:
        return (yield from ask(str(address), own, {"ask": "status"}, _ASK_SECONDS)).hello
    except QuorateError:
        return None


def _process(hello: Hello) -> tuple[str, int, str, int]:
    return hello.cluster_id, hello.node_id, hello.directory_id, hello.boot_nonce
