"""Turns a DNS query into its reply, with dnspython and without I/O.

Follows RFC 1034, 1035, 2181, 2308 (negative answers), 2782 (SRV), 6891 (EDNS) and 8482 (ANY).
Records are packed here: dnspython's objects for a thousand members would stall the node. So would
packing all of a large group, so only those are packed that the reply has room for.

Invariants:
    * a name has either a CNAME, whatever the type asked for, or other records
    * a reply over TCP is never truncated; if the records exceed it, it has a part that changes
"""

from collections.abc import Callable, Sequence
from functools import partial
from struct import Struct
from typing import Any, Final, NamedTuple

from dns import edns, flags, message, opcode
from dns.exception import DNSException
from dns.name import Name, from_text
from dns.rcode import Rcode
from dns.rdataclass import IN
from dns.rdatatype import RdataType as Type
from dns.renderer import ADDITIONAL, ANSWER, AUTHORITY, Renderer

from quorate.service.dns import NODES, Elsewhere, Found, Target, Zone

QUERY_BYTES_MAX: Final = 1_232
UDP_BYTES_MAX: Final = 4_096
TCP_BYTES_MAX: Final = 64_000
"""Less than TCP carries, since a resolver adds aliases and options of its own."""
PART_TTL_SECONDS_MAX: Final = 1
"""For an answer that leaves members out: a cache would keep them from all its clients."""

_OPT_BYTES: Final = 11
_NAME_BYTES_MAX: Final = 255
_HEADER: Final = Struct(">6H")
_RECORD: Final = Struct(">HHIH")
_SRV: Final = Struct(">3H")
_SOA: Final = Struct(">5I")
_ASKED: Final = b"\xc0\x0c"  # a pointer to the question's name
_ECHOED: Final = 0x7800 | flags.RD | flags.CD  # with the opcode
_GOLDEN: Final = 0x9E3779B9
"""2**32 over the golden ratio. Its multiples spread evenly, also for one of several askers."""


class _Records(NamedTuple):
    """The records of one type at the name asked for.

    Attributes:
        items: one for each record; no two give the same data.
        pack: makes a record's data of its item.
        group: if the items are targets, the name below which their addresses have names.
        is_part: whether other members would have done as well.
    """

    kind: Type
    items: list[Any]
    pack: Callable[[Any], bytes] = bytes
    group: bytes = b""
    is_part: bool = False


class _Unanswerable(Exception):
    """The name has records that this node cannot give; the message says why."""


class Reply(NamedTuple):
    """What to send, if anything; its label in the metrics; its work, in small queries."""

    wire: bytes
    result: str
    cost: int = 1


class Responder:
    """Answers for one zone."""

    def __init__(self, zone: Zone, origin: str, ttl_seconds: int) -> None:
        self._zone = zone
        self._origin = from_text(origin)
        self._origin_wire = self._origin.to_digestable()
        self._ttl_seconds = ttl_seconds
        self._turn = 0

    def reply(self, packet: bytes, *, is_tcp: bool) -> Reply:
        """Answer any bytes. A reply gets none, or two servers could keep each other busy."""
        if len(packet) < _HEADER.size or packet[2] & 0x80:
            return Reply(b"", "ignored")
        number, bits, questions, *others = _HEADER.unpack_from(packet)
        bits = flags.QR | bits & _ECHOED
        try:
            is_small = questions == 1 and sum(others) <= 2 and len(packet) <= QUERY_BYTES_MAX
            query = message.from_wire(packet) if is_small else None
        except DNSException, ValueError:
            query = None
        if query is None:
            code = Rcode.NOTIMP if opcode.from_flags(bits) else Rcode.FORMERR
            out = Renderer(number, bits | code)
            # Without an OPT, the resolver would conclude that this node knows no EDNS.
            if others[-1] and b"\0\0\x29" in packet[_HEADER.size :]:
                out.add_edns(0, 0, QUERY_BYTES_MAX)
            out.write_header()
            return Reply(out.get_wire(), code.name.lower())
        read_before, options = self._zone.children_read, list[edns.Option]()
        try:
            code, records = self._answer(query)
        except Elsewhere as reason:
            code, records = Rcode.REFUSED, None
            options.append(edns.EDEOption(edns.EDECode.NOT_AUTHORITATIVE, str(reason)))
        except _Unanswerable as reason:
            code, records = Rcode.SERVFAIL, None
            options.append(edns.EDEOption(edns.EDECode.OTHER, str(reason)))
        size = TCP_BYTES_MAX if is_tcp else min(max(query.payload, 512), UDP_BYTES_MAX)
        out = Renderer(number, bits | code & 0xF | (flags.AA if records else 0), size)
        asked = query.question[0]
        out.add_question(asked.name, asked.rdtype, asked.rdclass)
        if records:
            room = size - _OPT_BYTES * (query.edns >= 0) - out.output.tell()
            self._render(out, asked.name, records, room, is_tcp)
        if query.edns >= 0:
            out.add_edns(0, code >> 4 << 24 | query.ednsflags & flags.DO, QUERY_BYTES_MAX, options)
        out.write_header()
        wire, read = out.get_wire(), self._zone.children_read - read_before
        result = "truncated" if out.flags & flags.TC else code.name.lower()
        # Bytes over UDP cost more, because their address may be forged.
        return Reply(wire, result, 1 + len(wire) // (2_048 if is_tcp else 256) + read // 128)

    def _answer(self, query: message.Message) -> tuple[Rcode, _Records | None]:
        """Records without items stand for a negative answer, and None for no answer."""
        name, kind = query.question[0].name, query.question[0].rdtype
        if query.edns > 0:
            return Rcode.BADVERS, None
        if query.opcode() != opcode.QUERY or kind in (Type.AXFR, Type.IXFR):
            return Rcode.NOTIMP, None
        if query.question[0].rdclass != IN or not name.is_subdomain(self._origin):
            raise Elsewhere(f"this node answers only for {self._origin}")
        if not self._zone.is_current:
            return Rcode.SERVFAIL, None
        labels = name.relativize(self._origin).canonicalize().labels[::-1]
        if not labels:
            return Rcode.NOERROR, self._at_apex(kind)
        found = self._zone.find(labels, needs_notes=kind in (Type.SRV, Type.TXT, Type.ANY))
        if found is None:
            return Rcode.NXDOMAIN, _Records(kind, [])
        return Rcode.NOERROR, self._records(found, kind, query.id)

    def _at_apex(self, kind: Type) -> _Records:
        if kind in (Type.SOA, Type.ANY):
            return _Records(Type.SOA, [self._soa(_ASKED)])
        if kind != Type.NS or not (nodes := self._zone.find((NODES,))):
            return _Records(kind, [])
        records = self._servers(kind, nodes)
        # A zone always has an NS, even if no node has a client address.
        return records if records.items else _Records(kind, [_wire([NODES]) + _ASKED])

    def _records(self, found: Found, kind: Type, turn: int) -> _Records:
        if found.is_alias:
            hosts = list(dict.fromkeys(each.host for each in self._zone.targets(found.notes)))
            host = _host_wire(hosts[turn % len(hosts)])
            return _Records(Type.CNAME, [host], is_part=len(hosts) > 1)
        if kind in (Type.A, Type.AAAA):
            targets, size = self._zone.targets(found.notes), 4 if kind == Type.A else 16
            addresses = [each.address for each in targets]
            if found.group[0] == NODES:
                addresses += self._resolved(targets)
            return _Records(kind, list(dict.fromkeys(at for at in addresses if len(at) == size)))
        if kind in (Type.TXT, Type.ANY):
            return _Records(Type.TXT, found.notes, _strings)
        return self._servers(kind, found) if kind == Type.SRV else _Records(kind, [])

    def _resolved(self, nodes: list[Target]) -> list[bytes]:
        """The addresses of those nodes that have host names."""
        found = [at for each in nodes for at in self._zone.node_addresses.get(each.host, ())]
        if nodes and not found and not any(each.address for each in nodes):
            raise _Unanswerable("this node has not found the addresses of the nodes' host names")
        return found

    def _servers(self, kind: Type, found: Found) -> _Records:
        """Oldest first, so that those who use a truncated answer keep the same servers."""
        group = _wire(found.group[::-1]) + self._origin_wire
        targets = [each for each in self._zone.targets(found.notes) if each.port]
        label_bytes = max([len(each.label) for each in targets if each.address], default=0)
        if label_bytes and 1 + label_bytes + len(group) > _NAME_BYTES_MAX:
            raise _Unanswerable("the names of the members would be too long")
        distinct = {(it.address or it.host, it.port * (kind == Type.SRV)): it for it in targets}
        pack = _service if kind == Type.SRV else _server
        return _Records(kind, list(distinct.values()), partial(pack, group), group)

    def _soa(self, origin: bytes) -> bytes:
        numbers = _SOA.pack(self._zone.tree.zxid & 0xFFFFFFFF, 3600, 600, 86400, self._ttl_seconds)
        return _wire([NODES]) + origin + _wire([b"hostmaster"]) + origin + numbers

    def _render(
        self, out: Renderer, name: Name, records: _Records, room: int, is_tcp: bool
    ) -> None:
        """Write what fits into ``room`` bytes."""
        kind, items, pack, group, is_part = records
        asked, ttl = name.to_digestable(), self._ttl_seconds
        if not items:
            origin = _shortened(self._origin_wire, asked)
            _write(out, AUTHORITY, [_record(origin, Type.SOA, ttl, self._soa(origin))])
            return
        if is_tcp and len(_packed_within(room, items, pack)) < len(items):
            self._turn = self._turn + _GOLDEN & 0xFFFFFFFF
            items, is_part = _rotated(items, self._turn * len(items) >> 32), True
            del items[len(_packed_within(room, items, pack)) :]
        if kind in (Type.A, Type.AAAA):  # most programs take the first
            items = _rotated(items, out.id)
        data = _packed_within(room, items, pack)
        answer_ttl = min(ttl, PART_TTL_SECONDS_MAX) if is_part else ttl
        room -= _write(out, ANSWER, [_record(_ASKED, kind, answer_ttl, at) for at in data])
        if len(data) < len(items):
            out.flags |= flags.TC
            return
        glue = {it.address: _server(group, it) for it in items if it.address} if group else {}
        for address, server in glue.items():
            family = Type.A if len(address) == 4 else Type.AAAA
            record = _record(_shortened(server, asked), family, ttl, address)
            if len(record) > room:
                return
            room -= _write(out, ADDITIONAL, [record])


def _record(owner: bytes, kind: Type, ttl_seconds: int, data: bytes) -> bytes:
    return owner + _RECORD.pack(kind, IN, ttl_seconds, len(data)) + data


def _write(out: Renderer, section: int, records: list[bytes]) -> int:
    """Return the number of bytes."""
    out.counts[section] += len(records)
    return out.output.write(b"".join(records))


def _packed_within(room: int, items: list[Any], pack: Callable[[Any], bytes]) -> list[bytes]:
    """The data of the first records, as many as fit into ``room`` bytes."""
    data = []
    for each in map(pack, items):
        room -= len(_ASKED) + _RECORD.size + len(each)
        if room < 0:
            break
        data.append(each)
    return data


def _rotated(items: list[Any], turn: int) -> list[Any]:
    turn %= len(items)
    return items[turn:] + items[:turn]


def _server(group: bytes, target: Target) -> bytes:
    host, _, address, label = target
    return b"%c%b%b" % (len(label), label, group) if address else _host_wire(host)


def _service(group: bytes, target: Target) -> bytes:
    return _SRV.pack(1, 1, target.port) + _server(group, target)


def _wire(parts: Sequence[bytes]) -> bytes:
    """Labels or strings, each after its length."""
    return b"".join(b"%c%b" % (len(part), part) for part in parts)


def _host_wire(host: str) -> bytes:
    return _wire([*host.encode().split(b"."), b""])


def _strings(note: bytes) -> bytes:
    return _wire([note[at : at + 255] for at in range(0, len(note), 255)])


def _shortened(name: bytes, asked: bytes) -> bytes:
    """A name in the zone, with a pointer for the end that it shares with the question's."""
    at = 0
    while not asked.endswith(name[at:]):
        at += 1 + name[at]
    return name[:at] + (0xC000 | _HEADER.size + len(asked) - len(name) + at).to_bytes(2)
