"""Immediate socket writes, bypassing the event loop's write batching.

uvloop defers writes until all callbacks of an iteration have run. The local disk write would then
start, and compete for the GIL, before peers have the entry; replies would wait a few microseconds
each. So if nothing is buffered the bytes go straight to the socket, and any remainder to the
transport. A turn writes only once per connection anyway.

A TLS transport (``tls.py``) has no descriptor; it does the same after encrypting.

Invariant: bytes leave in order, because the fast path is taken only while the buffer is empty.
"""

import asyncio
import os
from typing import Final

from quorate.platforms import unsent_bytes

_PARTS_MAX: Final = 256  # well below IOV_MAX
_SECURED: Final = -2  # -1 is that of a closed socket
_JOIN_BYTES_MAX: Final = 16 << 10
"""Up to this size, copying the parts together costs less than a vectored write."""
_write: Final = os.write


def write_one(transport: asyncio.Transport, descriptor: int, data: bytes) -> None:
    """``write_now`` for a single part."""
    if descriptor == _SECURED:
        transport.write(data)
        return
    if transport.is_closing():
        return
    if descriptor >= 0 and transport.get_write_buffer_size() == 0:
        try:
            sent = _write(descriptor, data)
        except OSError:  # full, or broken: the transport finds out which
            sent = 0
        if sent == len(data):
            return
        data = data[sent:]
    transport.write(data)


def write_now(transport: asyncio.Transport, descriptor: int, parts: list[bytes]) -> None:
    """Send the parts over an open transport; ``descriptor`` is what ``descriptor_of`` gave for it.

    Errors are not raised: the transport meets them itself and loses its connection.
    """
    size = sum(len(part) for part in parts)
    if size <= _JOIN_BYTES_MAX or len(parts) > _PARTS_MAX:
        write_one(transport, descriptor, b"".join(parts))
        return
    if transport.is_closing():
        return
    sent = 0
    if descriptor >= 0 and transport.get_write_buffer_size() == 0:
        try:
            sent = os.writev(descriptor, parts)
        except OSError:
            sent = 0
    if sent < size:  # ``writelines`` may never pause the protocol (CVE-2024-12254)
        transport.write(b"".join(parts)[sent:])


def descriptor_of(transport: asyncio.Transport) -> int:
    """The file descriptor to write to; negative when only the transport may write."""
    if transport.get_extra_info("ssl_object") is not None:
        return _SECURED
    return socket_of(transport)


def socket_of(transport: asyncio.Transport) -> int:
    """The file descriptor of a transport's socket."""
    descriptor: int = transport.get_extra_info("socket").fileno()
    return descriptor


def queued_bytes(transport: asyncio.Transport) -> int:
    """How much was written and has not left yet, in the transport and in the kernel."""
    return transport.get_write_buffer_size() + unsent_bytes(socket_of(transport))
