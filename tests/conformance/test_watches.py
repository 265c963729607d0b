"""Clients of each language miss changes while they are disconnected, and resume on another node.

A program in ``programs/`` takes ``SERVER ROOT [USER:PASSWORD]``, watches the znodes named below,
prints ``ready``, and then prints ``TYPE PATH`` for each event. The same tests run on ZooKeeper,
which shows that they expect the right events.
"""

import contextlib
import socket
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient

import quorate
from conformance.applications import PROGRAMS, build, link_logs, running
from quorate.client import OPEN_ACL, AclEntry, sync
from quorate.testing.relay import Link, Relay
from support.harness import started, wait_until
from support.ports import HOST
from support.services import SECONDS_MAX, STABLE_LEADER_VARIABLES, SYSTEMS, Ensemble

pytestmark = pytest.mark.conformance

USER = ("bob", "secret")
CREATED, DELETED, CHANGED, CHILDREN = 1, 2, 3, 4
MISSED = {
    "changed": CHANGED,
    "deleted": DELETED,
    "created": CREATED,
    "grown": CHILDREN,
    "shrunk": CHILDREN,
}
LATER = {"same": CHANGED, "absent": CREATED, "childless": CHILDREN}


class MovingRelay(Relay):
    """One address that leads to whichever port ``port`` names when a client connects."""

    port: int

    def _accept(self, listener: socket.socket, _port: int, make_link: Callable[[], Link]) -> None:
        super()._accept(listener, self.port, make_link)


class Scene:
    """The znodes of one test, and the client that changes them. Only ``user`` may read them."""

    def __init__(self, servers: Ensemble, writer: sync.Client, relay: MovingRelay, user: str):
        self.writer, self.user, self._servers, self._relay = writer, user, servers, relay
        relay.port = servers.ports[max(servers.ports)][0]
        self.address = f"{HOST}:{relay.forward(relay.port, Link)}"
        self.root = str(writer.create("/watches-", sequential=True))
        self.create("changed", "deleted", "same", "grown", "shrunk", "shrunk/a", "childless")

    def create(self, *names: str) -> None:
        acl = [AclEntry.digest(*USER)] if self.user else OPEN_ACL
        for name in names:
            self.writer.create(f"{self.root}/{name}", b"old", acl=acl)

    def cause_missed(self) -> None:
        """Disconnect the client, make the changes, and let it resume on the writer's node."""
        every_link = lambda _link: True
        self._relay.partition(every_link)
        self._relay.port = self._servers.ports[1][0]
        self._relay.disconnect(every_link)
        self.writer.set(f"{self.root}/changed", b"between")
        self.writer.set(f"{self.root}/changed", b"new")
        self.writer.delete(f"{self.root}/deleted")
        self.writer.delete(f"{self.root}/shrunk/a")
        self.create("created", "grown/a")
        self._relay.heal(every_link)

    def cause_later(self) -> None:
        self.writer.set(f"{self.root}/same", b"new")
        self.create("absent", "childless/a")

    def lines(self, events: dict[str, int]) -> list[str]:
        return [f"{kind} {self.root}/{name}" for name, kind in events.items()]


@pytest.fixture(scope="module", params=SYSTEMS)
def servers(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Ensemble]:
    size = 3 if request.param == "quorate" else 1
    # Sessions last at least two ticks: they must outlive the gap between two connections.
    variables = STABLE_LEADER_VARIABLES | {
        "ZKC_TICK_MS": "30000",
        "QUORATE_SESSION_TIMEOUT_MIN": "60s",
    }
    with Ensemble(request.param, tmp_path_factory.mktemp("servers"), size, **variables) as ensemble:
        yield ensemble


@pytest.fixture(params=["", ":".join(USER)], ids=["anonymous", "auth"])
def scene(request: pytest.FixtureRequest, servers: Ensemble, tmp_path: Path) -> Iterator[Scene]:
    link_logs(servers.directory, tmp_path)
    # The writer uses the node of the second connection, which has thus applied all missed changes.
    with (
        quorate.connect_sync(f"{HOST}:{servers.ports[1][0]}", auth=USER) as writer,
        contextlib.closing(MovingRelay()) as relay,
    ):
        yield Scene(servers, writer, relay, request.param)


@pytest.fixture(scope="module")
def built() -> dict[str, list[str | Path]]:
    return {}


@pytest.mark.parametrize(
    "name", ["Watches.java", "CuratorWatches.java", "watches.c", "watches.go", "watches.js"]
)
def test_every_missed_event_arrives_once(
    name: str, scene: Scene, built: dict[str, list[str | Path]], tmp_path: Path
) -> None:
    """Watches that missed a change fire and are used up; the others fire at their next change."""
    if name not in built:
        built[name] = build(PROGRAMS / name, tmp_path)
    command = [*built[name], scene.address, scene.root, *scene.user.split()]
    printed = tmp_path / "events"

    def lines(count: int) -> list[str]:
        with contextlib.suppress(TimeoutError):  # the assertion shows which are missing
            wait_until(lambda: printed.read_text().count("\n") >= count, SECONDS_MAX, "all events")
        return printed.read_text().splitlines()

    with printed.open("wb") as file, running(command, tmp_path / "log", stdout=file):
        assert lines(1) == ["ready"]
        scene.cause_missed()
        count = 1 + len(MISSED)
        assert sorted(lines(count)[1:]) == sorted(scene.lines(MISSED))
        scene.writer.set(f"{scene.root}/changed", b"unwatched")
        scene.create("deleted", "grown/b")
        scene.cause_later()
        assert lines(count + len(LATER))[count:] == scene.lines(LATER)


def test_kazoo_reads_every_new_state(scene: Scene) -> None:
    """kazoo restores no watches, but its recipes read again in the same session."""
    states = defaultdict(list)
    kazoo = KazooClient(scene.address, 20, auth_data=[("digest", scene.user)] if scene.user else [])

    def note_children(name: str, children: list[str]) -> None:
        if states[name][-1:] != [children]:  # ChildrenWatch also reports an unchanged list
            states[name].append(children)

    with contextlib.ExitStack() as stack:
        session = stack.enter_context(started(kazoo)).client_id
        for name, kind in (MISSED | LATER).items():
            path = f"{scene.root}/{name}"
            if kind == CHILDREN:
                kazoo.ChildrenWatch(path, lambda found, name=name: note_children(name, found))
            else:
                kazoo.DataWatch(path, lambda data, *_, name=name: states[name].append(data))
        scene.cause_missed()
        wait_until(lambda: all(states[name][1:] for name in MISSED), SECONDS_MAX, "missed changes")
        scene.cause_later()
        wait_until(lambda: all(states[name][1:] for name in LATER), SECONDS_MAX, "later changes")
        assert kazoo.client_id == session
    assert states == {
        "changed": [b"old", b"new"],
        "same": [b"old", b"new"],
        "created": [None, b"old"],
        "absent": [None, b"old"],
        "grown": [[], ["a"]],
        "childless": [[], ["a"]],
        "deleted": [b"old", None],
        "shrunk": [["a"], []],
    }


def test_our_client_reports_every_gap_once(scene: Scene) -> None:
    """A znode that changed or is absent gets one MISSED, and every watch stays set."""
    client = quorate.connect_sync(scene.address, auth=USER if scene.user else None)
    with contextlib.ExitStack() as stack:
        stack.enter_context(client)
        watches = {
            name: stack.enter_context(client.watch(f"{scene.root}/{name}"))
            for name in MISSED | LATER
        }
        scene.cause_missed()

        def kinds(*names: str) -> list[str]:
            return [next(watches[name]).kind.name for name in names]

        assert set(kinds(*MISSED, "absent")) == {"MISSED"}
        client.sync("/")  # answered after the client has probed the other znodes
        scene.cause_later()
        assert kinds(*LATER) == ["CHANGED", "CREATED", "CHILDREN"]
        scene.create("deleted", "changed/b", "created/b", "grown/b", "shrunk/b")
        assert kinds(*MISSED) == ["CHILDREN", "CREATED", *["CHILDREN"] * 3]
