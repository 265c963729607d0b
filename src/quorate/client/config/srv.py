"""Finds the nodes in the SRV records of one name, for ``quorate+srv://``.

See docs/operations/dns.md.
"""

import random
import socket
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Any, Final

from dns.exception import DNSException
from dns.name import Name, root
from dns.rdata import get_rdata_class
from dns.rdataclass import IN
from dns.rdatatype import AAAA, CNAME, NS, OPT, SOA, SRV, A
from dns.resolver import Resolver

from quorate.client.core.host_selector import Endpoint

_TARGETS_MAX: Final = 32
"""Of more SRV records, each lookup takes so many at random."""
_LOOKUP_SECONDS: Final = 3.0
_REFRESH_SECONDS: Final = 0.1
"""How long a lookup waits if it has an older answer: a reconnect must beat the hang-up timeout."""

for _kind in (SRV, A, AAAA, CNAME, NS, SOA, OPT):
    get_rdata_class(IN, _kind)  # or a lookup would import it, unknown to a fork (late_imports.py)


class SrvLookup:
    """Resolves SRV records. It asks all name servers at once, as they are nodes and may be down."""

    def __init__(self, name_servers: Sequence[Endpoint]) -> None:
        self._name_servers: Sequence[Endpoint | None] = name_servers or [None]  # the system's
        self._found: list[Any] = []

    def __call__(self, name: str) -> list[Any]:
        """The addresses from the fastest name server, else the last known; else raise OSError."""
        errors: SimpleQueue[str] = SimpleQueue()

        def ask(server: Endpoint | None) -> None:
            try:
                self._found = _resolve(name, server)
                errors.put("")
            except (DNSException, OSError) as error:
                errors.put(str(error))

        reason = "no name server answers"
        with suppress(Empty, RuntimeError):  # the latter: too many threads
            for each in self._name_servers:
                threading.Thread(None, ask, "quorate-resolver", (each,), daemon=True).start()
            for _ in self._name_servers:
                reason = errors.get(timeout=_REFRESH_SECONDS if self._found else _LOOKUP_SECONDS)
                if not reason:
                    break
        if not self._found:
            raise OSError(reason)
        return self._found


def _resolve(name: str, server: Endpoint | None) -> list[Any]:
    resolver = Resolver(configure=server is None)
    if server is not None:
        resolver.port, resolver.nameservers = server.port, [server.host]
    resolver.use_edns(0)
    deadline = time.monotonic() + _LOOKUP_SECONDS
    answer = resolver.resolve(name, "SRV", lifetime=_LOOKUP_SECONDS)
    glue: dict[Name, list[str]] = {}
    for each in answer.response.additional:
        if each.rdtype in (A, AAAA):
            glue.setdefault(each.name, []).extend(at.address for at in each)
    records = [each for each in answer if each.target != root]  # the root means "no such service"
    found: list[Any] = []
    for record in random.sample(records, min(len(records), _TARGETS_MAX)):
        hosts = glue.get(record.target)
        if not hosts and server is not None:  # the system's resolver may not know this zone
            hosts = _addresses(resolver, record.target, deadline)
        for host in hosts or [record.target.to_text(omit_final_dot=True)]:
            with suppress(OSError, UnicodeError):  # the other nodes may do
                found += socket.getaddrinfo(host, record.port, type=socket.SOCK_STREAM)
    if not found:
        raise OSError("no target of its SRV records has an address")
    return found


def _addresses(resolver: Resolver, name: Name, deadline: float) -> list[str]:
    """Ask for a target whose addresses did not fit, or were left out by a resolver."""
    found: list[str] = []
    for kind in (A, AAAA):
        with suppress(DNSException):
            answer = resolver.resolve(name, kind, lifetime=deadline - time.monotonic())
            found += [each.address for each in answer]
    return found
