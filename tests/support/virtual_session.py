"""The real client's session machine on simulated nodes, in virtual time.

It does what ``quorate.client.engine`` does with sockets: carries bytes, dials, tells the time.
"""

from __future__ import annotations

from functools import partial

from quorate.client.core import requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.session import SessionCore
from quorate.client.core.watching import WatchInbox
from quorate.client.values import OPEN_ACL


class Rng:
    """The simulator's rng under the name that the client uses."""

    def __init__(self, world, name):
        self.randrange = world.rng(name).draw


class VirtualSession:
    """A client that is driven by ``poll``.

    Attributes:
        answers: (request, value, error) in the order in which they came.
        states: what it went through.
        connections: how many it made.
    """

    def __init__(self, ensemble, *, name="client", **settings):
        self.ensemble = ensemble
        endpoints = tuple(Endpoint("node", node) for node in ensemble.hosts)
        options = {"timeout_ms": 10_000, **settings}
        self.core = SessionCore(
            SessionSettings(endpoints, **options), Rng(ensemble.world, name), self.now_ms
        )
        self.link = None
        self.opened = False
        self.answers, self.states = [], []
        self.connections = 0
        self.poll()

    @property
    def now_ms(self):
        return self.ensemble.world.now_us // 1_000

    def poll(self):
        """Let everything happen that is due."""
        self.core.tick(self.now_ms)
        self._read()
        for _ in range(10):
            if not self._turn():
                return

    def _read(self):
        link = self.link
        if link is None or not self.opened:
            return
        if link.received:
            data = bytes(link.received)
            link.received.clear()
            self.core.received(data, self.now_ms)
        if link.closed and self.link is link:
            self.link = None
            self.core.closed("it closed the connection", self.now_ms)

    def _turn(self):
        effects = self.core.take()
        if effects.hang_up and self.link is not None:
            self.link.close()
            self.link = None
        if effects.dial is not None:
            self._dial(effects.dial.port)
        if effects.out and self.link is not None:
            self.link.send(effects.out)
        self.states += effects.states
        self.answers += effects.finished
        return effects.hang_up or effects.dial is not None or bool(effects.out)

    def _dial(self, node):
        self.link, self.opened = None, False
        if not self.ensemble.hosts[node].alive:
            self.core.closed("connection refused", self.now_ms)
            return
        self.connections += 1
        self.link, self.opened = self.ensemble.connect(node), True
        self.core.opened(self.now_ms)

    # ---- what a caller does --------------------------------------------------------------------

    def submit(self, request):
        """Ask; the answer will be among ``answers``."""
        self.core.submit(request, self.now_ms)
        return request

    def create(self, path, data=b"", **options):
        part = requests.create_part(path.encode(), data, OPEN_ACL, **options)
        return self.submit(requests.create(part, path.encode(), path))

    def set(self, path, data, version=None):
        return self.submit(requests.set_data(path.encode(), path, data, version))

    def get(self, path):
        return self.submit(requests.get(path.encode(), path))

    def watch(self, path, *, recursive=False):
        """Watch, and wait until the service has heard of it."""
        inbox = WatchInbox(path.encode(), 0, recursive=recursive)
        wants_recursive = self.core.watching.add(inbox)
        self.wait(self.submit(requests.add_watch(path.encode(), path, recursive=wants_recursive)))
        inbox.is_armed = True
        return inbox

    def outcome(self, request):
        """(value, error) of a request; None while there is neither."""
        found = [(value, error) for asked, value, error in self.answers if asked is request]
        assert len(found) <= 1, "a request is finished once"
        return found[0] if found else None

    def wait(self, request, limit_us=60_000_000):
        """Let time pass until a request is answered; gives its value."""

        def answered():
            self.poll()
            return self.outcome(request) is not None

        self.ensemble.run_until(answered, limit_us)
        value, error = self.outcome(request)
        if error is not None:
            raise error
        return value

    def settle(self, limit_us=60_000_000):
        """Let time pass until nothing is under way."""

        def idle():
            self.poll()
            return len(self.core.traffic) == 0

        self.ensemble.run_until(idle, limit_us)


def disturb(ensemble, step, client, every=150, until=1_200):
    """Crash the client's node and the leader in turn; they come back."""
    if step % every != 20 or step > until:
        return
    link = client.link
    victim = ensemble.leader() if step % (2 * every) == 20 or link is None else link.node_id
    if victim and ensemble.hosts[victim].alive:
        ensemble.crash(victim)
        ensemble.world.after(300_000, partial(ensemble.restart, victim))
