"""The command line: what is printed, where, and with which exit code."""

from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from quorate import __version__
from quorate.cli import main
from quorate.cli.main import cli
from quorate.cli.status.command import _parse_servers
from quorate.cli.status.summary import summarise
from quorate.cli.up import command as up
from quorate.cli.up.local_cluster import LocalCluster
from quorate.cli.up.screen import Screen
from quorate.errors import SettingsError
from quorate.node.settings.node_settings import SETTINGS
from quorate.node.settings.sources import BY_VARIABLE, load_settings


def leader(**more: str) -> dict[str, str]:
    plain = {
        "zk_server_state": "leader",
        "zk_last_processed_zxid": "100",
        "zk_learners": "2",
        "zk_synced_followers": "2",
    }
    return plain | more


FOLLOWER = {"zk_server_state": "follower", "zk_last_processed_zxid": "97"}


def test_version_and_help() -> None:
    """Every command and every setting is in the help, with its meaning."""
    runner = CliRunner()
    assert __version__ in runner.invoke(cli, ["--version"]).output
    overview = runner.invoke(cli, ["--help"]).output
    for command in ("up", "serve", "status"):
        assert command in overview
        assert runner.invoke(cli, [command, "--help"]).exit_code == 0
    serve = runner.invoke(cli, ["serve", "--help"]).output
    for setting in SETTINGS:
        assert setting.flag in serve
    assert "--stop-with-stdin" not in serve  # between "up" and its nodes


def test_errors_become_messages_and_exit_codes(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A wrong setting exits with 2 and one line; an unknown command, too."""

    def refuse(**_: Any) -> int:
        raise SettingsError("--tick: '5' has no unit")

    monkeypatch.setattr(main, "cli", refuse)
    with pytest.raises(SystemExit) as stopped:
        main.main()
    assert stopped.value.code == 2
    assert capsys.readouterr().err == "quorate: --tick: '5' has no unit\n"


def test_a_file_that_cannot_be_used_is_a_line_and_no_traceback(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It was named by whoever called; other errors of the system are bugs, and shown as such."""
    place = tmp_path / "file" / "below"
    place.parent.write_text("no directory")
    monkeypatch.setattr("sys.argv", ["quorate", "certs", "dev", "--dir", str(place)])
    with pytest.raises(SystemExit) as stopped:
        main.main()
    assert stopped.value.code == 2
    assert capsys.readouterr().err == f"quorate: cannot use {place}: Not a directory\n"

    def fail(**_: Any) -> int:
        raise OSError("whatever")

    monkeypatch.setattr(main, "cli", fail)
    with pytest.raises(OSError, match="whatever"):
        main.main()


def test_the_help_groups_the_commands_by_purpose(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each command is listed under one of four headings, and none is imported for that."""
    monkeypatch.setattr(main, "_import", pytest.fail)
    output = CliRunner().invoke(cli, ["--help"], terminal_width=200).output
    sections = [each.splitlines() for each in output.split("\n\n")[-4:]]
    listed = {title: [row.split()[0] for row in rows] for title, *rows in sections}
    firsts = {title: names[0] for title, names in listed.items()}
    assert firsts == {"Run:": "up", "Operate:": "status", "Use:": "shell", "Study:": "learn"}
    everything = [name for names in listed.values() for name in names]
    assert everything == cli.list_commands(click.Context(cli))


def test_the_lists_of_commands_are_not_cut_off() -> None:
    """A line for each command says what it does, to its end."""
    for group in ("cluster", "snapshot", "log", "certs", "simulate"):
        output = CliRunner().invoke(cli, [group, "--help"]).output
        assert "..." not in output.partition("Commands:")[2]


def variables(command: click.Command) -> set[str]:
    """Names of all variables that stand for an option of this command or one below it."""
    given = [each.envvar for each in command.params if each.envvar]
    found = {name for each in given for name in ([each] if isinstance(each, str) else each)}
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            found |= variables(inner)
    return found


def test_variables_of_other_commands_keep_no_node_from_starting() -> None:
    """Who exports the password of the shell may start a node in the same terminal."""
    found = variables(cli)
    assert {"QUORATE_AUTH", "QUORATE_SERVERS"} <= found
    others = dict.fromkeys(found - BY_VARIABLE.keys() - {"QUORATE_CONFIG"}, "a:1")
    assert load_settings({"id": "1", "data": "/d"}, others).node_id == 1


def test_status_counts_what_the_leader_knows() -> None:
    """Voters and tolerance come from the leader, also for servers that were not asked."""
    status = summarise([("a:1", leader()), ("b:1", FOLLOWER), ("c:1", None)])
    assert (status.leader, status.voters, status.failures_tolerated) == ("a:1", 3, 1)
    assert [server.state for server in status.servers] == ["leader", "follower", "no answer"]
    assert [server.lag for server in status.servers] == [0, 3, 0]
    assert status.verdict == "a:1 leads 3 voters; tolerates 1 more failure"
    ours = leader(zk_quorate_voters="5", zk_quorate_failures_tolerated="0")
    assert summarise([("a:1", ours)]).verdict.endswith("tolerates no more failure")


def test_status_without_a_leader_has_no_quorum() -> None:
    """Followers and silence are no quorum; a server that does not serve says so."""
    status = summarise([("b:1", {}), ("c:1", None)])
    assert not status.has_quorum
    assert [server.state for server in status.servers] == ["not serving", "no answer"]
    assert "no quorum" in status.verdict


def test_status_of_one() -> None:
    """A node alone serves and tolerates nothing."""
    alone = {"zk_server_state": "standalone", "zk_last_processed_zxid": "5"}
    assert summarise([("a:1", alone)]).verdict == "a:1 serves alone; tolerates no more failure"


def test_status_refuses_bad_addresses() -> None:
    """The address is named."""
    result = CliRunner().invoke(cli, ["status", "--servers", "nowhere:x"])
    assert str(result.exception) == "--servers: 'nowhere:x': 'x' is not a port from 1 to 65535"


class Lines:
    """A screen that remembers."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def report(self, message: str) -> None:
        self.lines.append(message)

    def show(self, cluster: LocalCluster, pages: dict[int, dict[str, Any] | None]) -> None:
        pass


class FakeProcess:
    """A process that lives until told otherwise."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        return self.returncode


def page(node: int, role: str, *, serving: bool = True, epoch: int = 4) -> dict[str, Any]:
    return {
        "node_id": node,
        "role": role,
        "serving": serving,
        "epoch": epoch,
        "zxid": 17,
        "commit_index": 9,
        "applied_index": 8,
    }


def watch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> tuple[up.Watcher, LocalCluster, Lines, dict[int, dict[str, Any] | None]]:
    """A watcher over three pretended nodes; change the pages to make things happen."""
    cluster, screen = LocalCluster(tmp_path, 3, 5000), Lines()
    pages: dict[int, dict[str, Any] | None] = {1: None, 2: None, 3: None}
    for node in cluster.nodes:
        node.process = FakeProcess(100 + node.node_id)  # type: ignore[assignment]
    monkeypatch.setattr(up, "status_page", lambda address, *_: pages[address.port - 5199])
    return up.Watcher(cluster, screen), cluster, screen, pages


def test_up_reports_what_changes_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Serving, leader, ready, lost quorum: each is one line, and nothing is printed twice."""
    watcher, _, screen, pages = watch(tmp_path, monkeypatch)
    assert watcher.poll()
    assert screen.lines == []
    pages.update({1: page(1, "follower"), 2: page(2, "leader"), 3: page(3, "follower")})
    assert watcher.poll()
    assert watcher.poll()
    assert screen.lines == [
        "node 1 serves clients on 127.0.0.1:5000 (pid 101)",
        "node 2 serves clients on 127.0.0.1:5001 (pid 102)",
        "node 3 serves clients on 127.0.0.1:5002 (pid 103)",
        "node 2 leads (epoch 4)",
        "live page: http://127.0.0.1:5200/#ports=5200,5201,5202",
        "ready: 127.0.0.1:5000,127.0.0.1:5001,127.0.0.1:5002",
    ]
    screen.lines.clear()
    pages.update({1: page(1, "leader", epoch=5)})  # node 2 still believes in its old epoch
    watcher.poll()
    pages.update({3: page(3, "follower", serving=False)})
    watcher.poll()
    assert screen.lines == [
        "node 1 leads (epoch 5)",
        "node 3 does not serve: it has no leader",
    ]


def test_up_shows_the_end_of_a_dead_nodes_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dead node is reported once, with cause and log; when none is left, that is the end."""
    watcher, cluster, screen, _ = watch(tmp_path, monkeypatch)
    node = cluster.nodes[0]
    node.directory.mkdir()
    node.log.write_text("first\nlast words\n")
    assert node.process is not None
    node.process.returncode = -9
    assert watcher.poll()
    assert watcher.poll()
    assert screen.lines == [
        f"node 1 died (killed by SIGKILL); end of {node.log}:\n    first\n    last words"
    ]
    for other in cluster.nodes[1:]:
        assert other.process is not None
        other.process.returncode = 2
    assert not watcher.poll()
    assert "node 2 died (exit code 2)" in screen.lines[1]


def test_the_table_draws_every_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Leader, silence and death all have a row; the table returns below each event."""
    _, cluster, _, pages = watch(tmp_path, monkeypatch)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    screen = Screen()
    assert cluster.nodes[2].process is not None
    cluster.nodes[2].process.returncode = -9
    pages[1] = page(1, "leader")
    screen.show(cluster, pages)
    screen.report("an event")
    text = capsys.readouterr().out.partition("an event")[2]
    for message in ("leader", "serving", "0x11", "no answer", "dead (killed by SIGKILL)"):
        assert message in text
    assert "1 of 3 nodes serve" in text


def test_ports_follow_from_the_base_port(tmp_path: Path) -> None:
    """Clients, peers and admin are a hundred apart; the client addresses are the servers."""
    cluster = LocalCluster(tmp_path, 2, 2181)
    second = cluster.nodes[1]
    assert (second.client.port, second.peer.port, second.admin.port) == (2182, 2282, 2382)
    assert cluster.servers == "127.0.0.1:2181,127.0.0.1:2182"


def test_a_path_behind_the_servers_is_no_part_of_them():
    """QUORATE_SERVERS is the shell's too, and there it may name a part of the tree."""
    assert [str(each) for each in _parse_servers("a:1,b:2/app/x")] == ["a:1", "b:2"]
    assert [str(each) for each in _parse_servers("a")] == ["a:2181"]
