"""Which members ``quorate cluster remove`` means, when they are named by peer address. Pure."""

from collections.abc import Collection, Iterable

from quorate.cli.cluster.api import Refused
from quorate.cli.cluster.view import ClusterView
from quorate.cli.common.options import naming
from quorate.cluster.addresses import parse_address
from quorate.errors import SettingsError, UsageError
from quorate.node.settings.units import parse_addresses


def parse_members(members: Iterable[str]) -> tuple[list[int], list[str]]:
    """Split arguments into ids and addresses.

    Raises:
        UsageError: one is neither.
    """
    nodes, addresses = [], []
    for text in members:
        if text.isdecimal() and len(text) <= 20 and int(text) > 0:
            nodes.append(int(text))
            continue
        try:
            addresses.append(str(parse_address(text)))
        except SettingsError:
            raise UsageError(f"{text!r:.200} is neither a node id from 1 nor HOST:PORT") from None
    return nodes, addresses


def parse_kept(text: str) -> list[str]:
    """Parse ``--all-but``.

    Raises:
        UsageError: it is malformed.
    """
    with naming("--all-but"):
        return [str(address) for address in parse_addresses(text)]


def members_at(view: ClusterView, addresses: Collection[str]) -> list[int]:
    """The members at these addresses."""
    return [member.node_id for member in view.members if member.address in addresses]


def members_except(view: ClusterView, kept: Collection[str]) -> list[int]:
    """The members at other addresses than these.

    Raises:
        Refused: there are some, and a kept address may be mistyped, or the rest would not work.
    """
    leaving = [member.node_id for member in view.members if member.address not in kept]
    if not leaving:
        return []
    addresses = [member.address for member in view.members]
    if unknown := [address for address in kept if address not in addresses]:
        raise Refused(
            f"--all-but: no member is at {', '.join(unknown)}; the members are at "
            f"{', '.join(addresses)}. Nothing was removed"
        )
    voters = [
        member
        for member in view.members
        if member.address in kept and member.role in ("voter", "witness")
    ]
    silent = [member.address for member in voters if member.state == "no answer"]
    if silent and 2 * len(silent) >= len(voters):
        raise Refused(
            f"--all-but: without {', '.join(silent)}, where no node answers, the {len(voters)} "
            "voters that stay have no quorum. Nothing was removed"
        )
    return leaving
