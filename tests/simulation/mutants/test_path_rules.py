"""What is written to a recipe's path stays, and unused paths go: real clients on simulated nodes.

Nodes that refuse the mode of a recipe's path stand for ZooKeeper, where the client removes it.
"""

from functools import partial

import pytest

import quorate
from quorate.client.core import made_paths, requests
from quorate.client.core.made_paths import IDLE_MS, MadePaths
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage, ask
from quorate.client.core.recipes.sweeper import Sweeper
from quorate.replication.turn import ReplicaSettings
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from quorate.tree.state import State
from support.ensemble import SimulatedClient
from support.ensemble_stories import agree, crash_and_restart, started
from support.mutants import catches, must_fail

ACL = (quorate.AclEntry(29, "world", "anyone"),)


@pytest.fixture
def no_recipe_paths(monkeypatch):
    monkeypatch.setattr("quorate.tree.writes.LEVEL_WITH_RECIPE_PATHS", 99)


class Scene:
    """Ann takes locks, and Bob writes."""

    def __init__(self, seed=1):
        settings = ServerSettings(
            replica=ReplicaSettings(digest_interval=8),
            service=ServiceSettings(reap_interval_ms=1_000, ttl_interval_ms=1_000),
        )
        self.ensemble = started(seed, settings=settings)
        self.ann, self.bob = (SimulatedClient(self.ensemble, name) for name in ("ann", "bob"))

    def until(self, condition):
        self.ensemble.run_until(condition, 60_000_000)

    def idle(self, duration_ms):
        self.ensemble.world.run(duration_ms * 1_000)

    def hold(self, path, client=None):
        client, contender = client or self.ann, ContenderCore(path)
        client.act(client.core.enter, contender)
        self.until(lambda: contender.was_granted)
        return contender

    def release(self, contender, client=None):
        (client or self.ann).act(contender.core.leave, contender)
        self.until(lambda: contender.stage is Stage.OUT)

    def use(self, path):
        self.release(self.hold(path))

    def close(self):
        self.ann.act(self.ann.core.close)
        self.until(lambda: self.ann.core.state is quorate.State.CLOSED)

    def paths(self):
        self.bob.ask(requests.sync(b"/", "/"))
        return set(self.bob.ask(requests.children(b"/", "/"))) - {"zookeeper"}


def reaps_a_written_path(patches):
    patches.put(State, "keep", lambda _self, _path: None)


def makes_a_container(patches):
    def container(wire_path, acl):
        return requests.create_part(wire_path, b"", acl, container=True)

    patches.put(requests, "recipe_path_part", container)


def sweeps_without_looking(patches):
    def is_untouched(_self, children):
        yield []
        return True

    patches.put(Sweeper, "_is_untouched", is_untouched)


@pytest.mark.sampled
@pytest.mark.parametrize("nodes_reap", [False, True])
@pytest.mark.parametrize("seed", range(5))
def test_acknowledged_writes_stay_and_unused_paths_go(request, nodes_reap, seed):
    """Writes come while the lock is held and at any time after it, and the leader crashes."""
    if not nodes_reap:
        request.getfixturevalue("no_recipe_paths")
    scene = Scene(seed)
    bob, rng, writes = scene.bob, scene.ensemble.world.rng("writes"), {}
    for number in range(12):
        path = f"/{number}"
        change = requests.set_data(path.encode(), path, b"paid", None)
        protect = requests.set_acl(path.encode(), path, ACL, None)
        writes[str(number)] = write = (change, requests.Multi([change]), protect)[number % 3]
        contender = scene.hold(path)
        if number < 3:
            bob.ask(write)
        else:
            span_us = 1_500_000 if nodes_reap else 1_500 * IDLE_MS
            scene.ensemble.world.after(rng.draw(span_us), partial(bob.send, write))
        scene.release(contender)
    scene.use("/unused")
    crash_and_restart(scene.ensemble, scene.ensemble.leader(), 300_000)
    scene.idle(5_000 if nodes_reap else 2 * IDLE_MS)
    assert scene.paths() == {name for name, write in writes.items() if not bob.outcomes[write][1]}
    agree(scene.ensemble)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("mutant", "nodes_reap"),
    [(reaps_a_written_path, True), (makes_a_container, False), (sweeps_without_looking, False)],
)
def test_without_its_rule_an_acknowledged_write_goes(request, mutant, nodes_reap):
    """The first seed shows it."""
    must_fail(
        mutant, lambda: test_acknowledged_writes_stay_and_unused_paths_go(request, nodes_reap, 0)
    )


def race(*writes):
    """Bob's writes come between the sweeper's last look and its delete."""
    scene, look, looks = Scene(), Sweeper._is_untouched, []

    def look_and_lag(self, children):
        is_untouched = yield from look(self, children)
        if children:
            looks.append(is_untouched)
            (socket,) = scene.ann.open_sockets()
            socket.stall(scene.ensemble.world.now_us + 200_000, only_replies=False)
        return is_untouched

    scene.use("/p")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Sweeper, "_is_untouched", look_and_lag)
        scene.ann.act(scene.ann.core.close)
        scene.until(lambda: looks)
        (name,) = scene.bob.ask(requests.children(b"/p", "/p"))
        for write in writes:
            scene.bob.ask(write(f"/p/{name}"))
        scene.idle(1_000)
    assert (looks, scene.ann.core.state) == ([True], quorate.State.CLOSED)
    assert scene.bob.get("/p").data == b"paid"


def sweeps_any_version(patches):
    delete = requests.delete
    patches.put(requests, "delete", lambda wire_path, path, _: delete(wire_path, path, None))


@pytest.mark.usefixtures("no_recipe_paths")
@catches(sweeps_any_version)
def test_data_that_overtakes_the_sweeper_stays():
    """The delete names the version."""
    race(lambda _child: requests.set_data(b"/p", "/p", b"paid", None))


def sweeps_by_the_version_alone(patches):
    def take_part(self):
        yield from self._create()
        yield from self._is_untouched(children=1)
        yield from self._delete(self._name)
        yield from ask(requests.delete(*self._at(), 0))

    patches.put(Sweeper, "_take_part", take_part)


@pytest.mark.usefixtures("no_recipe_paths")
@catches(sweeps_by_the_version_alone)
def test_another_znode_at_the_same_path_stays():
    """Although its version is 0 too."""
    part = requests.create_part(b"/p", b"paid", quorate.OPEN_ACL)
    race(
        lambda child: requests.delete(child.encode(), child, None),
        lambda _child: requests.delete(b"/p", "/p", None),
        lambda _child: requests.create(part, b"/p", "/p"),
    )


def never_sweeps(patches):
    patches.put(MadePaths, "add", lambda *_: None)


@pytest.mark.usefixtures("no_recipe_paths")
@catches(never_sweeps)
def test_a_closing_client_removes_its_own_paths_only():
    """Also that of a hold whose work ends meanwhile."""
    scene = Scene()
    scene.bob.wait(scene.bob.create("/bobs"))
    for path in ("/bobs", "/anns"):
        scene.use(path)
    contender = scene.hold("/at-work")
    contender.worker = object()
    scene.ann.act(scene.ann.core.close)
    scene.release(contender)
    scene.close()
    assert scene.paths() == {"bobs"}


@pytest.mark.usefixtures("no_recipe_paths")
@pytest.mark.long
def test_a_path_stays_while_it_is_used():
    """A repeated acquire finds it, and another client's hold only puts the removal off."""
    scene = Scene()
    scene.use("/p")
    czxid = scene.bob.get("/p").stat.czxid
    for _ in range(2):
        scene.idle(IDLE_MS * 2 // 3)
        scene.use("/p")
    contender = scene.hold("/p", scene.bob)
    scene.idle(IDLE_MS + 1_000)
    assert scene.bob.get("/p").stat.czxid == czxid
    scene.release(contender, scene.bob)
    scene.idle(IDLE_MS)
    assert not scene.paths()


@pytest.mark.usefixtures("no_recipe_paths")
def test_a_client_remembers_few_paths(monkeypatch):
    """The oldest go early."""
    monkeypatch.setattr(made_paths, "PATHS_MAX", 2)
    scene = Scene()
    for name in "abcd":
        scene.use(f"/{name}")
    scene.idle(500)
    assert scene.paths() == {"c", "d"}
