"""The client examples of docs/reference/works-with.md, and what client libraries parse."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

import quorate
from conformance.applications import PROGRAMS, build, example, link_logs, output_of
from support.harness import Cluster
from support.services import SECONDS_MAX, STABLE_LEADER

pytestmark = pytest.mark.conformance

GO_LEADER, GO_FOLLOWER = 1, 2


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    options = ["--four-letter-words", "*", *STABLE_LEADER]
    with Cluster(tmp_path_factory.mktemp("nodes"), options=options) as nodes:
        nodes.start(SECONDS_MAX)
        yield nodes


@pytest.fixture
def cluster(shared_cluster: Cluster, tmp_path: Path) -> Cluster:
    link_logs(shared_cluster.directory, tmp_path)
    return shared_cluster


@pytest.mark.parametrize(
    ("language", "printed"),
    [("java", "lock held"), ("go", "lock held"), ("c", "registered"), ("js", "registered")],
)
def test_the_examples_run(cluster: Cluster, language: str, printed: str, tmp_path: Path) -> None:
    """Each example compiles and succeeds as the page shows it."""
    source = tmp_path / f"Example.{language}"
    source.write_text(example(language, cluster))
    assert output_of(*build(source, tmp_path)) == f"{printed}\n"


def test_curator_keeps_its_chroot_in_a_new_session(cluster: Cluster, tmp_path: Path) -> None:
    """Curator parses /zookeeper/config, and finds no addresses to replace its own with."""
    command = build(PROGRAMS / "CuratorChroot.java", tmp_path)
    with quorate.connect_sync(cluster.servers) as client:
        client.create("/chroot")
        output_of(*command, f"{cluster.servers}/chroot")
        client.sync("/")
        assert sorted(client.children("/chroot")) == ["first", "second"]


def test_the_go_client_parses_four_letter_words(cluster: Cluster, tmp_path: Path) -> None:
    """FLWSrvr finds modes and the zxid, FLWCons finds a session, and FLWRuok is satisfied."""
    command = build(PROGRAMS / "words.go", tmp_path)
    servers = [node.server for node in (cluster.leader(), *cluster.followers())]
    with quorate.connect_sync(servers[0]) as client:
        zxid = client.create("/parsed").stat.czxid
        srvr, cons, ruok = json.loads(output_of(*command, *servers))
        session = (client.session.id, client.session.timeout_ms)
    assert ruok == [True] * 3
    assert session in [(each["SessionID"], each["Timeout"]) for each in cons[0]["Clients"]]
    assert sorted(each["Mode"] for each in srvr) == [GO_LEADER, GO_FOLLOWER, GO_FOLLOWER]
    assert (srvr[0]["Epoch"] << 32) + srvr[0]["Counter"] >= zxid
