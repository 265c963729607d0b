"""Output formats of the four-letter words that list connections, sessions and watches.

The layout is ZooKeeper 3.8's. Lists are truncated after ``list_max`` lines, with a final line that
reports it, so that monitoring cannot stall a node with ten thousand clients.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from quorate.protocol.listings import ConnectionRow, Listings, first, path_text


def connections_text(listings: Listings, list_max: int, clock_offset_ms: int) -> str:
    """``cons``: every connection in full."""
    rows = (
        f"{_connection_head(row)}{_details(row, clock_offset_ms)})\n"
        for row in listings.connections()
    )
    return _cut(rows, list_max) + "\n"


def clients_text(listings: Listings, list_max: int) -> tuple[str, int]:
    """The client lines of ``stat``, and their number.

    Truncation is not reported here, because agents parse every line as a client.
    """
    rows, _ = first(listings.connections(), list_max)
    return "".join(f"{_connection_head(row)})\n" for row in rows), len(rows)


def watches_by_session_text(listings: Listings, list_max: int) -> str:
    """``wchc``."""
    groups = (
        (f"0x{number:x}", map(path_text, paths)) for number, paths in listings.watches_by_session()
    )
    return _cut(_grouped(groups), list_max) + "\n"


def watches_by_path_text(listings: Listings, list_max: int) -> str:
    """``wchp``."""
    groups = ((path_text(path), map(_hex, numbers)) for path, numbers in listings.watches_by_path())
    return _cut(_grouped(groups), list_max) + "\n"


def watch_summary_text(listings: Listings) -> str:
    """``wchs``."""
    connections, paths, watches = listings.watch_summary()
    return f"{connections} connections watching {paths} paths\nTotal watches:{watches}\n"


def dump_text(listings: Listings, list_max: int, *, sessions: int, connections: int) -> str:
    """``dump``: sessions, their ephemerals, and this node's connections.

    Every node knows all sessions and uses the layout of a ZooKeeper follower.
    """
    owners = sum(1 for _ in listings.ephemerals())
    known = (f"{_hex(number)}\t{timeout_ms}ms\n" for number, timeout_ms in listings.sessions())
    owned = ((f"{_hex(number)}:", map(path_text, paths)) for number, paths in listings.ephemerals())
    clients = (
        f"\tip: /{row.address}:{row.port} sessionId: 0x{row.session_id:x}\n"
        for row in listings.connections()
    )
    return "".join(
        (
            f"SessionTracker dump:\nGlobal Sessions({sessions}):\n",
            _cut(known, list_max),
            f"ephemeral nodes dump:\nSessions with Ephemerals ({owners}):\n",
            _cut(_grouped(owned), list_max),
            f"Connections dump:\nConnections Sets (1)/({connections}):\n{connections} are open:\n",
            _cut(clients, list_max),
        )
    )


def _hex(number: int) -> str:
    return f"0x{number:x}"


def _connection_head(row: ConnectionRow) -> str:
    return (
        f" /{row.address}:{row.port}[{int(row.is_read)}]"
        f"(queued={row.queued},recved={row.received},sent={row.sent}"
    )


def _details(row: ConnectionRow, clock_offset_ms: int) -> str:
    """The fields shown only for a connection with a session.

    The last request is not tracked. Its fields have ZooKeeper's placeholders (lop=NA and so on),
    because parsers expect the names.
    """
    if not row.session_id:
        return ""
    return (
        f",sid=0x{row.session_id:x},lop=NA,est={row.since_ms + clock_offset_ms}"
        f",to={row.timeout_ms},lcxid=0x0,lzxid=0xffffffffffffffff,lresp=0,llat=0"
        f",minlat={row.latency_min_ms},avglat={row.latency_average_ms},maxlat={row.latency_max_ms}"
    )


def _grouped(groups: Iterable[tuple[str, Iterable[str]]]) -> Iterator[str]:
    for head, members in groups:
        yield from chain((f"{head}\n",), (f"\t{member}\n" for member in members))


def _cut(lines: Iterable[str], list_max: int) -> str:
    found, has_more = first(lines, list_max)
    if has_more:
        found.append(f"... there is more: only {list_max} lines are shown (--list-max)\n")
    return "".join(found)
