"""``quorate up --groups``: ports, folders, and directories that were made for something else."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from quorate.cli.up import command as up
from quorate.cli.up.local_cluster import LocalCluster


def test_each_further_group_is_ten_ports_higher(tmp_path):
    """Node n of group g listens on base + 10(g-1) + (n-1); clients are given group 1."""
    cluster = LocalCluster(tmp_path, 3, 2181, groups=4)
    last = cluster.nodes[-1]
    assert (last.client.port, last.peer.port, last.admin.port) == (2213, 2313, 2413)
    assert (last.name, last.directory) == ("node 3 of group 4", tmp_path / "group-4" / "node-3")
    assert cluster.servers == "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
    assert len({node.key for node in LocalCluster(tmp_path, 9, 2181, groups=10).nodes}) == 90


@pytest.mark.parametrize(
    ("folders", "count", "groups", "words"),
    [
        (["."], "", "2", "holds a single cluster, and that cannot change: leave --groups out"),
        (["group-1", "group-2"], "2", "1", "holds 2 groups, and that cannot change: give --groups"),
        (["group-1", "group-2"], "2", "3", "holds 2 groups"),
        (["group-1", "group-2"], "", "1", "holds 2 groups"),
        (["group-1", "group-2"], "3", "3", "group-3 has no data"),
    ],
)
def test_a_directory_is_never_opened_as_if_empty(tmp_path, folders, count, groups, words):
    """Another number of groups, or a missing group, is refused before anything is made."""
    for folder in folders:
        (tmp_path / folder / "node-1" / "data" / "wal").mkdir(parents=True)
    if count:
        (tmp_path / "groups").write_text(count)
    before = sorted(tmp_path.rglob("*"))
    result = CliRunner().invoke(
        up.command, ["--dir", str(tmp_path)], env={"QUORATE_GROUPS": groups}
    )
    assert words in str(result.exception)
    assert sorted(tmp_path.rglob("*")) == before


def test_calm_groups_are_polled_rarely_and_a_death_is_noticed_at_once(tmp_path, monkeypatch):
    """Answers cost the nodes CPU time; looking at their processes does not."""
    cluster, lines, asked, now = LocalCluster(tmp_path, 1, 5000, groups=2), [], [], [0.0]
    for node in cluster.nodes:
        node.process = SimpleNamespace(pid=1, returncode=-9, poll=lambda: None)
    page = {"role": "leader", "serving": True, "epoch": 1}
    monkeypatch.setattr(up, "status_page", lambda address, *_: asked.append(address) or page)
    monkeypatch.setattr(up, "time", SimpleNamespace(monotonic=lambda: now[0]))
    watcher = up.Watcher(cluster, SimpleNamespace(report=lines.append, show=lambda *_: None))
    for poll in range(240):
        now[0] = poll / 4
        watcher.poll()
    assert len(asked) < 2 * 20
    assert "node 1 of group 2 leads (epoch 1)" in lines
    cluster.nodes[1].process.poll = lambda: -9
    watcher.poll()
    assert lines[-1].startswith("node 1 of group 2 died")
