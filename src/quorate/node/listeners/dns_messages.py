"""Turns a DNS query into its reply, with dnspython and without I/O.

Follows RFC 1035, 2308 (negative answers), 2782 (SRV), 6891 (EDNS) and 8482 (ANY).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from struct import Struct
from typing import Any, Final, NamedTuple, TypeAlias

from dns import edns, flags, message, opcode, rdata, rrset
from dns.exception import DNSException, TooBig
from dns.name import Name, NameTooLong, from_text
from dns.rcode import Rcode
from dns.rdataclass import IN
from dns.rdatatype import RdataType as Type
from dns.renderer import ADDITIONAL, ANSWER, AUTHORITY, Renderer

from quorate.service.dns import NODES, Elsewhere, Found, Zone, target_of

QUERY_BYTES_MAX: Final = 1_232
UDP_BYTES_MAX: Final = 4_096
_OPT_BYTES: Final = 11
_HEADER: Final = Struct(">6H")
_ECHOED: Final = 0x7800 | flags.RD | flags.CD  # with the opcode

_Record: TypeAlias = tuple[int, Name, Type, tuple[Any, ...]]
"""Section, owner, type and fields. Only those that fit become dnspython's objects."""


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
        self._ttl_seconds = ttl_seconds

    def reply(self, packet: bytes, *, is_tcp: bool) -> Reply:
        """Answer any bytes. A reply gets none, or two servers could keep each other busy."""
        if len(packet) < _HEADER.size or packet[2] & 0x80:
            return Reply(b"", "ignored")
        number, bits, questions, *others = _HEADER.unpack_from(packet)
        bits = flags.QR | bits & _ECHOED
        try:
            is_small = questions == 1 and sum(others) <= 2 and len(packet) <= QUERY_BYTES_MAX
            query = message.from_wire(packet) if is_small else None
        except (DNSException, ValueError):
            query = None
        if query is None:
            code = Rcode.NOTIMP if opcode.from_flags(bits) else Rcode.FORMERR
            return Reply(_HEADER.pack(number, bits | code, 0, 0, 0, 0), code.name.lower())
        read_before, options = self._zone.children_read, list[edns.Option]()
        try:
            code, records = self._answer(query)
        except Elsewhere as reason:
            code, records = Rcode.REFUSED, []
            options.append(edns.EDEOption(edns.EDECode.NOT_AUTHORITATIVE, str(reason)))
        size = 0xFFFF if is_tcp else min(max(query.payload, 512), UDP_BYTES_MAX)
        bits |= code & 0xF | (flags.AA if records else 0)
        out = Renderer(number, bits, size - _OPT_BYTES * (query.edns >= 0))
        asked = query.question[0]
        out.add_question(asked.name, asked.rdtype, asked.rdclass)
        self._render(out, records)
        if query.edns >= 0:
            out.max_size = size
            out.add_edns(0, code >> 4 << 24 | query.ednsflags & flags.DO, QUERY_BYTES_MAX, options)
        out.write_header()
        wire, read = out.get_wire(), self._zone.children_read - read_before
        result = "truncated" if out.flags & flags.TC else code.name.lower()
        return Reply(wire, result, 1 + len(wire) // 256 + read // 32)

    def _render(self, out: Renderer, records: Iterable[_Record]) -> None:
        for section, owner, kind, fields in records:
            # A cached alias would hide the name's SRV and TXT records.
            ttl = 0 if kind == Type.CNAME else self._ttl_seconds
            data = rdata.get_rdata_class(IN, kind)(IN, kind, *fields)
            try:
                out.add_rrset(section, rrset.from_rdata(owner, ttl, data), want_shuffle=False)
            except TooBig:
                out.flags |= 0 if section == ADDITIONAL else flags.TC
                return

    def _answer(self, query: message.Message) -> tuple[Rcode, list[_Record]]:
        name, kind = query.question[0].name, query.question[0].rdtype
        if query.edns > 0:
            return Rcode.BADVERS, []
        if query.opcode() != opcode.QUERY or kind in (Type.AXFR, Type.IXFR):
            return Rcode.NOTIMP, []
        if query.question[0].rdclass != IN or not name.is_subdomain(self._origin):
            raise Elsewhere(f"this node answers only for {self._origin}")
        if not self._zone.is_current:
            return Rcode.SERVFAIL, []
        labels = name.relativize(self._origin).canonicalize().labels[::-1]
        if not labels and kind in (Type.SOA, Type.ANY):
            return Rcode.NOERROR, [self._soa(ANSWER)]
        found = self._zone.find((NODES,) if not labels and kind == Type.NS else labels)
        if found is None:
            return Rcode.NXDOMAIN, [self._soa(AUTHORITY)]
        records: list[_Record] = []
        if kind in (Type.A, Type.AAAA):
            records = _addresses(name, kind, found.notes, query.id)
        elif kind in (Type.TXT, Type.ANY):
            texts = (
                [note[at : at + 255] for at in range(0, len(note), 255)] for note in found.notes
            )
            records = [(ANSWER, name, Type.TXT, (text,)) for text in texts]
        elif kind == Type.SRV or (kind == Type.NS and not labels):
            try:
                records = self._servers(name, kind, found)
            except NameTooLong:
                return Rcode.SERVFAIL, []
        return Rcode.NOERROR, records or [self._soa(AUTHORITY)]

    def _servers(self, name: Name, kind: Type, found: Found) -> list[_Record]:
        """Oldest first, so that those who use a truncated answer keep the same servers."""
        answers: dict[object, _Record] = {}
        glue: dict[object, _Record] = {}
        for target in filter(None, map(target_of, found.notes)):
            host, port = target
            if not port:
                continue
            if isinstance(host, str):
                server = from_text(host)
            else:
                server = self._name((*found.group, target.label))
                family = Type.A if host.version == 4 else Type.AAAA
                glue[host] = (ADDITIONAL, server, family, (str(host),))
            if kind == Type.SRV:
                answers[target] = (ANSWER, name, kind, (1, 1, port, server))
            else:
                answers[host] = (ANSWER, name, kind, (server,))
        return [*answers.values(), *glue.values()]

    def _soa(self, section: int) -> _Record:
        names = self._name((NODES,)), self._name((b"hostmaster",))
        numbers = self._zone.tree.zxid & 0xFFFFFFFF, 3600, 600, 86400, self._ttl_seconds
        return section, self._origin, Type.SOA, (*names, *numbers)

    def _name(self, labels: Sequence[bytes]) -> Name:
        return Name((*labels[::-1], *self._origin.labels))


def _addresses(name: Name, kind: Type, notes: list[bytes], turn: int) -> list[_Record]:
    """Rotated, since most programs take the first. If all are host names, an alias for one."""
    hosts = list(dict.fromkeys(target.host for target in map(target_of, notes) if target))
    addresses = [host for host in hosts if not isinstance(host, str)]
    if hosts and not addresses:
        return [(ANSWER, name, Type.CNAME, (from_text(str(hosts[turn % len(hosts)])),))]
    texts = [str(each) for each in addresses if (each.version == 4) == (kind == Type.A)]
    turn %= len(texts) or 1
    return [(ANSWER, name, kind, (text,)) for text in texts[turn:] + texts[:turn]]
