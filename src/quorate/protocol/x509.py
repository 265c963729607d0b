"""The subject of a certificate as text, the way ZooKeeper writes it into ACLs.

ZooKeeper's identity for scheme ``x509`` is what Java's ``X500Principal.getName()`` gives: RFC 2253,
following Java where the RFC leaves a choice (compared with it in the tests). Python's ``ssl``
shows the subject in another order, without the types that the text depends on, so the few needed
fields are read from the certificate itself:

    Certificate     = SEQUENCE { TBSCertificate, ... }
    TBSCertificate  = SEQUENCE { [0] version?, serial, algorithm, issuer, validity, subject, ... }
    Name            = SEQUENCE OF SET OF SEQUENCE { type OBJECT IDENTIFIER, value ANY }

The TLS handshake has already verified the certificate's signature, validity period and holder.

Invariant: nothing outside an element's own bytes is read; whatever is malformed is refused.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.errors import RemoteProtocolError

_SEQUENCE: Final = 0x30
_SET: Final = 0x31
_OBJECT_IDENTIFIER: Final = 0x06
_VERSION: Final = 0xA0
_STRINGS: Final = frozenset({0x0C, 0x13, 0x14, 0x16, 0x1B, 0x1C, 0x1E})
"""UTF8, Printable, T61, IA5, General, Universal and BMP strings: what Java shows as text."""

_KEYWORDS: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
"""Names that RFC 2253 gives to types; all others appear as numbers, and their values in hex."""

_ESCAPED: Final = frozenset(',=+<>#;"\\')


class _Element(NamedTuple):
    """One DER element: its tag, where its content begins and ends."""

    tag: int
    begin: int
    end: int


def _element(data: bytes, at: int, end: int) -> _Element:
    """The element at ``data[at:end]``; its length may take up to four bytes."""
    if at + 2 > end:
        raise RemoteProtocolError("a certificate ends in the middle of an element")
    tag, size, begin = data[at], data[at + 1], at + 2
    if size & 0x80:
        count = size & 0x7F
        if not 1 <= count <= 4 or begin + count > end:
            raise RemoteProtocolError("a certificate has an element of impossible length")
        size = int.from_bytes(data[begin : begin + count])
        begin += count
    if begin + size > end:
        raise RemoteProtocolError("a certificate has an element that overruns its parent")
    return _Element(tag, begin, begin + size)


def _elements(data: bytes, outer: _Element, tag: int) -> Iterator[tuple[int, _Element]]:
    """Yield the offset and element of each child of ``outer``, which must have this tag."""
    if outer.tag != tag:
        raise RemoteProtocolError(f"a certificate has an element {outer.tag:#x}, not {tag:#x}")
    at = outer.begin
    while at < outer.end:
        inner = _element(data, at, outer.end)
        yield at, inner
        at = inner.end


def subject_of(certificate: bytes) -> str:
    """The subject of a DER certificate, such as ``CN=anna,OU=ops,O=Example``.

    Raises:
        RemoteProtocolError: the certificate is malformed.
    """
    parts = _elements(certificate, _element(certificate, 0, len(certificate)), _SEQUENCE)
    _, to_be_signed = next(parts, (0, _Element(0, 0, 0)))
    fields = [field for _, field in _elements(certificate, to_be_signed, _SEQUENCE)]
    if fields and fields[0].tag == _VERSION:
        del fields[0]
    if len(fields) < 5:
        raise RemoteProtocolError("a certificate has no subject")
    names = [
        "+".join(_attribute(certificate, pair) for _, pair in _elements(certificate, name, _SET))
        for _, name in _elements(certificate, fields[4], _SEQUENCE)
    ]
    return ",".join(reversed(names))


def _attribute(data: bytes, pair: _Element) -> str:
    """``type=value``, with the value in hex if it is not text.

    Java replaces invalid UTF-8 with U+FFFD, which would let two names match the same ACL entry.
    """
    found = list(_elements(data, pair, _SEQUENCE))
    if len(found) != 2 or found[0][1].tag != _OBJECT_IDENTIFIER:
        raise RemoteProtocolError("a certificate's subject has a malformed attribute")
    (_, kind), (value_at, value) = found
    number = _object_identifier(data[kind.begin : kind.end])
    keyword = _KEYWORDS.get(number)
    if keyword is not None and value.tag in _STRINGS:
        with suppress(UnicodeDecodeError):
            return f"{keyword}={_escape(data[value.begin : value.end].decode())}"
    return f"{keyword or number}=#{data[value_at : value.end].hex()}"


def _object_identifier(data: bytes) -> str:
    if not data or data[-1] & 0x80:
        raise RemoteProtocolError("a certificate has a type that is cut off")
    numbers: list[int] = []
    number = 0
    for byte in data:
        number = number << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(number)
            number = 0
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))


def _escape(text: str) -> str:
    """Escape as Java does: separators anywhere, spaces at both ends."""
    bare = text.strip(" ")
    before = len(text) - len(text.lstrip(" ")) if bare else len(text)
    after = len(text) - before - len(bare)
    middle = "".join("\\" + c if c in _ESCAPED else "\\00" if c == "\0" else c for c in bare)
    return "\\ " * before + middle + "\\ " * after
