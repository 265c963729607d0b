"""The settings of ``--id auto``, with which a node's address stands for its id."""

from typing import Any

from quorate.cluster.seats import ANY_ID
from quorate.errors import SettingsError
from quorate.node.settings.units import parse_count


def parse_id(text: str) -> int | str:
    """Parse a node id, or ``auto``.

    Raises:
        SettingsError: anything else.
    """
    if text.strip() == ANY_ID:
        return ANY_ID
    try:
        return parse_count(text)
    except SettingsError as error:
        raise SettingsError(f"{error}; give a number from 1, or {ANY_ID}") from None


def complete_auto_id(known: dict[str, Any], *, is_embedded: bool) -> None:
    """Fill in the peer addresses; the id is 0 until the data directory gives it.

    Raises:
        SettingsError: the node could not tell where it is, or whom to ask.
    """
    if is_embedded:
        raise SettingsError("a member inside a program needs a number as its id, not auto")
    address = known.get("peer_address") or known.get("peer_listen")
    if address is None or address.is_wildcard:
        raise SettingsError(
            "--id auto needs --peer-address HOST:PORT, the address that other nodes dial; a "
            "founder's is spelled as in --cluster"
        )
    if bool(known.get("cluster")) == bool(known["join"]):
        raise SettingsError(
            "--id auto needs either --cluster with the founders, or --join for a node that never "
            "founds a cluster; give further addresses as --other-members"
        )
    known["node_id"], known["peer_address"] = 0, address
    known["peer_listen"] = known.get("peer_listen") or address
    known["cluster"] = known.get("cluster") or {}
    known["is_peer_listen_given"] = True
