"""What operators do to real groups: the commands, backups, and mistakes with directories."""

import json
import shutil

import pytest

import quorate
from support.dying_client import die_before, place_accounts
from support.groups import Groups
from support.harness import PATIENCE, Cluster, run_quorate, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


@pytest.fixture
def groups(tmp_path):
    with Groups(tmp_path) as started:
        started.start()
        with quorate.connect_sync(started.servers) as client:
            place_accounts(client)
        yield started


def ask(cluster, *words):
    return run_quorate(*words, QUORATE_SERVERS=cluster.servers)


def test_show_names_shards_and_what_a_group_that_is_down_leaves_open(groups):
    """Any group can be asked; the metrics count the same transaction."""
    assert ask(groups[2], "groups", "spread", "/many").stdout.endswith("over 2 groups\n")
    shown = ask(groups[2], "groups", "show")
    assert shown.returncode == 0
    assert "/b     group 2\n/many  children spread over groups 1 (50%), 2 (50%)" in shown.stdout
    is_slow = 'compiled="no"' in groups[1].nodes[1].page("/metrics")[1]
    assert (f"  {groups[1].servers}, {groups[2].servers}: not compiled" in shown.stdout) == is_slow
    die_before("decide", groups.servers, groups[1].nodes[1])
    shown = ask(groups[2], "groups", "show", "--json")
    report = json.loads(shown.stdout)
    assert (shown.returncode, [each["serves"] for each in report["groups"]]) == (1, [False, True])
    assert [each["path"] for each in report["shards"]] == ["/", "/b", "/many"]
    (stuck,) = report["transactions"]
    assert (stuck["home"], stuck["group"], stuck["state"]) == (1, 2, "prepared")
    _, metrics = groups[2].nodes[1].page("/metrics")
    assert 'quorate_transactions_open{state="prepared"} 1\n' in metrics
    assert "quorate_locked_paths 1\n" in metrics


def test_place_and_its_refusals(groups):
    """A refusal has words and an exit code, and `quorate status` names the group."""
    assert ask(groups, "groups", "place", "/c", "--to", "2").stdout == "/c is in group 2\n"
    assert ask(groups, "shell", "create", "/c/child").returncode == 0
    assert ask(groups, "groups", "place", "/c", "--to", "1").stdout == "/c is in group 1\n"
    missing = ask(groups, "groups", "move", "/missing", "--to", "2")
    assert (missing.returncode, "no such znode" in missing.stderr) == (1, True)
    assert ask(groups, "groups", "place", "/d", "--to", "3").returncode == 2
    assert "group 2 of 2" in ask(groups[2], "status").stdout


def test_the_stub_of_another_groups_znode_is_no_job(groups):
    """It has no data here, which would look like an invalid record."""
    assert ask(groups, "groups", "place", "/report/__job__", "--to", "2").returncode == 0
    assert json.loads(groups[1].nodes[1].page("/jobs")[1])["jobs"] == []


def test_a_single_cluster_says_that_it_has_no_groups(tmp_path):
    """Nothing is created by an attempt to spread."""
    with Cluster(tmp_path, 1) as cluster:
        cluster.start()
        shown, spread = ask(cluster, "groups", "show"), ask(cluster, "groups", "spread", "/a")
        assert (shown.returncode, spread.returncode) == (0, 1)
        assert "has no groups" in shown.stdout
        assert "has no groups" in spread.stderr
        assert ask(cluster, "shell", "ls", "/").stdout == "zookeeper\n"


def test_backups_of_groups_are_restored_only_together(groups, tmp_path):
    """Shards and data are back, and transactions across the groups work."""
    file = str(tmp_path / "backup")
    admin = ",".join(f"{HOST}:{node.admin_port}" for node in groups.nodes)
    assert "all 2 groups" in run_quorate("snapshot", "save", file, "--admin", admin).stdout
    groups.kill_all()
    for group, cluster in groups.clusters.items():
        node = cluster.nodes[1]
        member = ("--id", "1", "--cluster", cluster.members)
        recover = ("cluster", "recover", str(node.data), "--force", "--yes", *member)
        recovered = run_quorate(*recover, "--to", str(tmp_path / f"recovered-{group}"))
        assert f"THIS IS GROUP {group} OF SEVERAL" in recovered.stderr
        shutil.rmtree(node.data)
        restore = ("snapshot", "restore", file, "--data", str(node.data), *member)
        refused = run_quorate(*restore)
        assert (refused.returncode, node.data.exists()) == (2, False)
        assert "holds the groups 1, 2" in refused.stderr
        assert run_quorate(*restore, "--group", str(group)).returncode == 0
    groups.start()
    with quorate.connect_sync(groups.servers) as client:
        assert (client.group_of("/b"), client.get("/b").data) == (2, b"old")
        with client.transaction() as change:
            change.set("/a", b"new")
            change.set("/b", b"new")
        client.spread("/many")
        assert (client.get("/a").data, client.get("/b").data) == (b"new", b"new")


def test_recover_finds_the_group_in_a_log_without_a_snapshot(groups, tmp_path):
    """The warning comes before the question."""
    groups.kill_all()
    member = ("--id", "1", "--cluster", groups[2].members, "--to", str(tmp_path / "new"))
    data = str(groups[2].nodes[1].data)
    done = run_quorate("cluster", "recover", data, "--force", "--yes", *member)
    assert "THIS IS GROUP 2 OF SEVERAL" in done.stderr


@pytest.mark.parametrize("told", ["name no group", "make it group 1"])
def test_a_directory_with_other_settings_serves_nobody_and_says_why(groups, told):
    """The log, the readiness check and both commands have the reason."""
    node = groups[2].nodes[1]
    node.kill()
    swapped = ("--groups", f"{groups[2].servers};{groups[1].servers}")
    node.options = [] if told == "name no group" else [*groups.flags(1), *swapped]
    node.start()
    reason = f"this cluster is group 2, but the settings {told}"
    node.wait_logged(reason)
    assert reason in node.page("/ready")[1]
    for shown in (ask(groups[2], "status"), ask(groups[1], "groups", "show")):
        assert (shown.returncode, reason in shown.stdout) == (1, True)


def test_a_wiped_group_is_not_founded_beside_live_ones(groups):
    """If it is founded while the others are down, it waits for them, and then stays out."""
    node = groups[1].nodes[1]
    node.kill()
    shutil.rmtree(node.data)
    node.start()
    assert node.wait() == 5
    assert "group 1 exists already" in node.log
    groups[2].kill_all()
    node.start()
    wait_until(lambda: "group 1 is new" in str(node.status()), PATIENCE, "it waits")
    groups[2].start()
    words = "group 1 is empty or on an old volume"
    wait_until(lambda: words in ask(groups, "groups", "show").stdout, PATIENCE, "it is reported")
    assert ask(groups, "groups", "show").returncode == 1


def test_show_names_a_group_with_another_secret(tmp_path):
    """Neither serves, and the log names the cause."""
    with Groups(tmp_path) as groups:
        first, second = groups.nodes
        first.start()
        wait_until(lambda: "group 1 is new" in str(first.status()), PATIENCE, "it has its secret")
        groups.secret_file.write_text(groups.secret[::-1])
        second.start()
        first.wait_logged("need the same --groups-secret-file")
        shown = ask(groups, "groups", "show")
    assert (shown.returncode, "with the same secret" in shown.stdout) == (1, True)
