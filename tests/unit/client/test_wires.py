"""A caller's I/O over TLS, taken over at each of its steps. The signals are real, because ``_ssl``
runs handlers where no tracer can."""

import _thread
import signal
import socket
import ssl
import threading
import weakref
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from operator import call, not_
from unittest.mock import Mock

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.dialling import CLOSED_BY_NODE
from quorate.client.sync import wires
from quorate.client.sync.link import SocketLink
from quorate.client.sync.wires import Steps, TlsWire
from quorate.protocol.jute import encode_buffer
from support.certificates import BOTH, client_context
from support.mutants import catches

REPLY, LARGE = encode_buffer(b"\xff" * 40), encode_buffer(b"\xff" * 40_000)


class Alarm(TimeoutError):
    """What a program's handler raises."""


@pytest.fixture(scope="module")
def contexts(tmp_path_factory):
    authority = DevAuthority(tmp_path_factory.mktemp("wires") / "certs")
    node, pair = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), authority.node(1)
    node.load_cert_chain(pair.cert, pair.key)
    return client_context(authority, None), node


class Ends:
    """An open ``SocketLink`` without a thread, and a node that has yet to send its tickets."""

    def __init__(self, contexts, ours, theirs):
        self.socket, self.driver = theirs, Mock()
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = contexts[1].wrap_bio(self.incoming, self.outgoing, server_side=True)
        link = self.link = SocketLink(self.driver, Mock(readers={}, writers={}, tasks={}), None)
        link._dialling._steps.close()
        link._adopt(ours).setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        link._tls = contexts[0].wrap_bio(link._incoming, link._outgoing, False, "127.0.0.1")
        for _ in range(2):
            link._incoming.write(self.outgoing.read())
            with suppress(ssl.SSLWantReadError):
                link._tls.do_handshake()
            self.incoming.write(link._outgoing.read())
            with suppress(ssl.SSLWantReadError):
                self.tls.do_handshake()
        link._open()
        theirs.setblocking(False)

    def records(self, *parts):
        for part in parts:
            self.tls.write(part)
        return self.outgoing.read()

    def close_notify(self):
        with suppress(ssl.SSLWantReadError):
            self.tls.unwrap()
        return self.outgoing.read()

    def asked(self):
        data = b""
        with suppress(BlockingIOError):
            while self.incoming.write(self.socket.recv(1 << 16)):
                self.link._flush()
        while self.incoming.pending:
            data += self.tls.read(1 << 14)
        return data

    def answered(self):
        self.link.read()
        data = b"".join(each.args[1] for each in self.driver.on_data.call_args_list)
        self.driver.on_data.reset_mock()
        return data


@contextmanager
def connected(contexts):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield Ends(contexts, ours, theirs)


def round_trip(ends, request, chunks, point, *, raises):
    """A signal comes with the permit of that step; return whether there was such a step."""
    link, steps, reached = ends.link, Steps(), []
    wire, chunks = link.idle_wire, iter(chunks)

    def take_over():
        progress = wire.take_over(steps)
        link.resume_writing(progress)
        link.write(request)
        link.resume_reading(progress)

    def handler(*_):
        reached.append(True)
        if raises:
            raise Alarm
        take_over()

    calls = [int] * len(wires._PERMITS)
    calls[point] = partial(_thread.interrupt_main, signal.SIGUSR1)
    steps._permits = map(not_, map(call, calls))
    former = signal.signal(signal.SIGUSR1, handler)
    try:
        with suppress(Alarm):
            for chunk in chunks if wire.send(steps, request) else ():
                ends.socket.sendall(chunk)
                if wire.receive(steps) is None:
                    break
    finally:
        calls[point] = int
        signal.signal(signal.SIGUSR1, former)
    if raises or not reached:
        take_over()
    for chunk in chunks:
        ends.socket.sendall(chunk)
    return bool(reached)


def trusts_the_results_of_openssl(patches):
    original = patches.put(Steps, "stop", lambda self: [s for s in original(self) if s[2]])


def forgets_the_rest_of_a_record(patches):
    original = patches.put(TlsWire, "_progress", lambda *a: original(*a)._replace(unsent=b""))


@catches(trusts_the_results_of_openssl, forgets_the_rest_of_a_record)
def test_no_byte_is_lost_or_doubled_wherever_a_signal_comes(contexts):
    """Its handler raises, or waits for the client's thread to take over."""
    with connected(contexts) as ends:
        for request, parts, cut in (
            (b"in one record", [REPLY], 0),
            (b"in a record that arrives in parts", [REPLY], 30),
            (b"in two records and a half", [REPLY, REPLY * 2, REPLY], 200),
            (b"in records of single bytes", [REPLY[:1], REPLY[1:-1], REPLY[-1:]], 0),
            (b"with the last byte apart", [REPLY[:-1], REPLY[-1:]], 0),
            (b"at length", [LARGE], 0),
            (LARGE, [REPLY], 0),  # more than the socket takes
        ):
            for number in count():
                records = ends.records(*parts)
                chunks = filter(None, (records[:cut], records[cut:]))
                is_reached = round_trip(ends, request, chunks, number // 2, raises=number % 2)
                assert (ends.asked(), ends.answered()) == (request, b"".join(parts))
                if not is_reached:
                    break
            assert number >= 6
        ends.driver.on_closed.assert_not_called()


@pytest.mark.parametrize("by_node", [True, False], ids=["close_notify", "damaged"])
def test_tickets_are_skipped_and_the_end_is_reported_wherever_a_signal_comes(contexts, by_node):
    """The reply before it arrives. Only ``close_notify`` counts as a close by the node."""
    for point in count(3):
        with connected(contexts) as ends:
            tickets, reply = ends.records(), ends.records(REPLY)
            end = ends.close_notify() if by_node else reply
            is_reached = round_trip(ends, b"?", [tickets, reply + end], point, raises=True)
            assert tickets
            assert ends.answered() == REPLY
            (closing,) = ends.driver.on_closed.mock_calls
            assert (closing.args[1] == CLOSED_BY_NODE) is by_node
        if not is_reached:
            break


def takes_over_at_once(patches):
    patches.put(Steps, "_is_running", lambda _self: False)


@catches(takes_over_at_once)
def test_a_recall_waits_for_a_step_that_runs_without_the_gil():
    """Otherwise two threads would be in OpenSSL at once."""
    steps, gate = Steps(), threading.Lock()
    gate.acquire()
    threading.Thread(target=steps.run, args=(gate.acquire, True, 0.3)).start()
    while steps._permits.__length_hint__() == len(wires._PERMITS):
        threading.Event().wait(0.001)
    assert steps.stop()[0][2] == [False]


def test_a_programs_own_reads_and_writes_are_not_bypassed(contexts, monkeypatch):
    """Such a connection is not lent. Other subclasses do no harm."""
    for name, is_lent in (("read", False), ("write", False), ("getpeercert", True)):
        own = type("Own", (ssl.SSLObject,), {name: lambda *_: None})
        monkeypatch.setattr(contexts[0], "sslobject_class", own)
        with connected(contexts) as ends:
            assert (ends.link.idle_wire is not None) is is_lent


def test_a_closed_link_frees_its_tls_and_passes_no_records_on(contexts):
    """Each change of a password ends a trial session, which keeps its link for a long time."""
    with connected(contexts) as ends:
        tls = weakref.ref(ends.link._tls)
        ends.link.abort()
        assert tls() is None
        ends.link.resume_reading(wires.Progress(b"", b"", b"", [ends.records(REPLY)], None))
        ends.link.write(b"secret")
        ends.driver.on_data.assert_not_called()
        assert ends.socket.recv(100) == b""


def counts_every_write_as_encrypted(patches):
    original = patches.put(TlsWire, "_progress", lambda *a: original(*a)._replace(written=b"first"))


@catches(counts_every_write_as_encrypted)
def test_requests_wait_for_the_rest_of_a_ticket(tmp_path):
    """A ticket contains the client's certificate, so it may span records."""
    authority = DevAuthority(tmp_path / "certs")
    names = [f"host-{number}.of-a-long-list.example.org" for number in range(560)]
    node, pair = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), authority.node(1)
    node.load_cert_chain(pair.cert, pair.key)
    node.load_verify_locations(authority.own.cert)
    node.verify_mode = ssl.CERT_REQUIRED
    ours = client_context(authority, authority.issue("large", names, [], BOTH, 1))
    for point in count():
        with connected((ours, node)) as ends:
            tickets = ends.records()
            cut = 5 + int.from_bytes(tickets[3:5])
            ends.socket.sendall(tickets[:cut])
            ends.link.read()
            is_reached = round_trip(ends, b"first", [], point // 2, raises=point % 2)
            assert ends.link.idle_wire is None
            ends.link.write(b"second")
            ends.socket.sendall(tickets[cut:])
            ends.link.read()
            assert ends.asked() == b"firstsecond"
        if not is_reached:
            break
