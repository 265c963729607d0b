"""kazoo and Curator, unchanged, as a team whose grant is two levels below the root."""

from contextlib import closing
from queue import Queue
from types import SimpleNamespace

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.recipe.cache import TreeCache

import quorate
from conformance.applications import PROGRAMS, build, output_of, running
from conformance.test_watches import LATER, MISSED, MovingRelay, Scene
from support.harness import PATIENCE, SteadyCluster, started, wait_until
from support.locked_down import lock_down, login
from support.services import SECONDS_MAX

pytestmark = pytest.mark.conformance

TOP = "/teams/a"
OTHERS = ("/teams", "/teams/b", "/teams/ab", "/zookeeper/quota")
OPERATOR = login("super")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    options = ["--super-digest", quorate.AclEntry.digest(*OPERATOR).id]
    with SteadyCluster(tmp_path_factory.mktemp("nodes"), 1, options) as cluster:
        cluster.start()
        lock_down(TOP, [cluster.servers], auth=OPERATOR)
        yield cluster.nodes[1]


@pytest.fixture(autouse=True)
def operator(node):
    """A superuser's client inside the grant, which is empty at first."""
    with quorate.connect_sync(node.server + TOP, auth=OPERATOR) as client:
        for name in client.children("/"):
            client.delete(f"/{name}", recursive=True, force=True, missing_ok=True)
        yield client


@pytest.fixture
def scene(node, operator):
    with closing(MovingRelay()) as relay:
        yield Scene(SimpleNamespace(ports={1: [node.client_port]}), operator, relay, "")


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    """The commands that run two programs with the login of ann."""
    directory = tmp_path_factory.mktemp("classes")
    module = "org.apache.zookeeper.server.auth.DigestLoginModule"
    user, password = login("ann")
    jaas = directory / "jaas"
    jaas.write_text(f'Client {{ {module} required username="{user}" password="{password}"; }};')
    start = ["java", f"-Djava.security.auth.login.config={jaas}"]
    names = ("CuratorTeam", "CuratorWatches")
    return {name: start + build(PROGRAMS / f"{name}.java", directory)[1:] for name in names}


def kazoo(hosts, user="ann"):
    options = {"mechanism": "DIGEST-MD5", "username": user, "password": login(user)[1]}
    return started(KazooClient(hosts, 20, sasl_options=options))


@pytest.mark.parametrize(("chroot", "root"), [("", TOP), (TOP, ""), ("/teams", "/a")])
def test_the_recipes_of_kazoo_work_only_for_the_team(node, chroot, root):
    """They create their parents, and another team cannot use what they have made."""
    with kazoo(node.server + chroot) as ann, kazoo(node.server, "eve") as eve:
        with ann.Lock(f"{root}/locks/one"), ann.Semaphore(f"{root}/locks/few", max_leases=2):
            assert not ann.ReadLock(f"{root}/locks/one").acquire(blocking=False)
        ann.Election(f"{root}/election").run(ann.Party(f"{root}/party", "ann").join)
        assert list(ann.Party(f"{root}/party")) == ["ann"]
        (barrier := ann.DoubleBarrier(f"{root}/barrier", 1)).enter()
        assert barrier.participating
        barrier.leave()
        with closing(TreeCache(ann, f"{root}/counts")) as cache:
            cache.start()
            assert (ann.Counter(f"{root}/counts/one") + 7).value == 7
            wait_until(lambda: cache.get_data(f"{root}/counts/one"), PATIENCE, "it is cached")
        (queue := ann.LockingQueue(f"{root}/queue")).put(b"work")
        for call in (
            eve.Lock(f"{TOP}/locks/one").acquire,
            eve.LockingQueue(f"{TOP}/queue").get,
            eve.Party(f"{TOP}/party").join,
            lambda: eve.Counter(f"{TOP}/counts/one").value,
        ):
            with pytest.raises(NoAuthError):
                call()
        assert (queue.get(), queue.consume()) == (b"work", True)
        for path in () if chroot else OTHERS:
            with pytest.raises(NoAuthError):
                ann.Lock(f"{path}/lock").acquire()


@pytest.mark.parametrize(
    ("chroot", "namespace", "root"),
    [("", "", TOP), (TOP, "", ""), ("", TOP[1:], ""), ("/teams", "a/new", "")],
)
def test_the_recipes_of_curator_work_only_in_the_grant(node, java, chroot, namespace, root):
    """It creates the parents of its namespace and of each recipe from the root down."""
    others = {"": OTHERS, "/teams": ["/b"], TOP: []}[chroot]
    output = output_of(*java["CuratorTeam"], node.server + chroot, namespace, root, *others)
    assert output.split() == ["work", "7", *["NOAUTH"] * 2 * len(others)]


@pytest.mark.parametrize(("chroot", "root"), [("", TOP), (TOP, "")])
def test_the_watches_of_curator_survive_a_reconnection(scene, java, chroot, root, tmp_path):
    """Each missed event arrives once, although the new connection begins without a login."""
    printed = tmp_path / "events"

    def lines(count):
        wait_until(lambda: printed.read_text().count("\n") > count, SECONDS_MAX, "all events")
        return sorted(printed.read_text().replace(TOP, "").splitlines()[1:])

    command = [*java["CuratorWatches"], scene.address + chroot, root + scene.root]
    with printed.open("wb") as file, running(command, tmp_path / "log", stdout=file):
        assert lines(0) == []
        scene.cause_missed()
        assert lines(len(MISSED)) == sorted(scene.lines(MISSED))
        scene.cause_later()
        assert lines(len(MISSED | LATER)) == sorted(scene.lines(MISSED | LATER))


@pytest.mark.parametrize(("chroot", "root"), [("", TOP), (TOP, "")])
def test_the_watches_of_kazoo_survive_a_reconnection(scene, chroot, root):
    """Its recipes read again after the login."""
    seen = Queue()
    with kazoo(scene.address + chroot) as ann:
        for name in ("changed", "same"):
            ann.DataWatch(f"{root}{scene.root}/{name}", lambda data, _stat: seen.put(data))
            assert seen.get(timeout=PATIENCE) == b"old"
        for change in (scene.cause_missed, scene.cause_later):
            change()
            assert seen.get(timeout=PATIENCE) == b"new"
