"""``quorate learn play`` in a terminal and in a pipe."""

import re

import pytest
from click.testing import CliRunner

from quorate.cli.learn.prompt import Prompt
from quorate.cli.main import cli
from quorate.errors import UsageError
from quorate.lab.lessons.play.language import VERBS


def play(commands, *arguments):
    arguments = ["learn", "play", *map(str, arguments)]
    result = CliRunner().invoke(cli, arguments, commands, catch_exceptions=False)
    assert result.exit_code == 0
    return result.output


@pytest.mark.parametrize("engine", ["raft", "paxos", "zab"])
def test_the_cluster_is_shown_after_each_command_in_60_columns(monkeypatch, engine):
    """That includes links, clients, messages, long entries and the help."""
    monkeypatch.setenv("COLUMNS", "60")
    writes = "write 1 a-long-key a-long-value;" * 4
    text = play(f"timeout 1; wait; pause 2; cut 1 3; {writes} step; help", "--engine", engine)
    assert len(re.findall(r"^  \d\.\d{3} s +role", text, re.MULTILINE)) == 10
    for wanted in (", paused", "cut +1-3", "waiting +client at node 1", r"message \d+ +1->2"):
        assert re.search(wanted, text)
    assert all(f"\n  {name} " in text for name, verb in VERBS.items() if not verb.groups)
    assert max(map(len, text.splitlines())) <= 60


def test_undo_takes_one_command_back_also_after_a_violation():
    """``history`` then prints what is left."""
    rule = "votes-for-everybody"
    text = play("timeout 1; timeout 3; wait 10; wait\nheal\nundo; history", "--without", rule)
    assert 'You broke "election safety"' in text
    assert "this run is over" in text
    assert f"'timeout 1; timeout 3; wait 10ms' | quorate learn play --without {rule}" in text


def test_a_task_is_posed_solved_compared_and_marked(monkeypatch):
    """Hints come one at a time, and the line that `solution` prints is enough."""
    monkeypatch.setenv("COLUMNS", "60")
    text = play("task; hint")
    assert "Task 1 of" in text
    assert ("Hint 1 of 2" in text, "time out" in text) == (True, False)
    assert "time out at the same moment" in " ".join(play("task; hint; hint").split())
    solution = play("task 1; solution").splitlines()[-1]
    text = play(f"{solution}; tasks; task")
    assert max(map(len, text.splitlines())) <= 60
    assert re.search(
        r'You broke "election safety".* do no harm.* part at .* Rule off .* Rule on .*'
        r"Task 1 is solved.* 1 One vote per term §5.2 solved 2 .* Task 2 of",
        " ".join(text.split()),
    )
    with pytest.raises(UsageError, match="there is no task '0'"):
        play("task 0")


def test_the_name_of_a_rule_poses_its_task():
    """``history`` names the whole setup; another engine has a solution, and no task."""
    text = play("history", "--without", "commits-with-less-than-a-majority")
    assert "Task 4 of" in text
    assert "play --nodes 5 --without commits" in text
    text = play("solution", "--engine", "zab", "--without", "reads-whatever-is-here")
    assert "Task" not in text
    assert "read 3 x' | quorate learn play --engine zab --without reads" in text


def test_a_file_of_commands_is_read_as_editors_save_it():
    """It may have a byte order mark, CRLF, comments and empty lines; ``quit`` ends it."""
    text = play(b"\xef\xbb\xbftimeout 2 # caf\xc3\xa9\r\n\r\nWAIT 1s\r\nquit\r\nnonsense\r\n")
    assert "Node 2 leads term 1." in text
    with pytest.raises(UsageError, match="UTF-8"):
        play("wait\n".encode("utf-16"))


def test_a_mistake_in_a_pipe_ends_the_run_and_keeps_its_page(tmp_path):
    """The error names the line."""
    page = tmp_path / "new" / "run.html"
    with pytest.raises(UsageError, match="line 2: there is no node '9'"):
        play("write 1 kept 1; wait\nkill 9\n", "--html", page)
    assert "kept=1" in page.read_text(encoding="utf-8")


def test_a_story_is_taken_over_at_the_step():
    """The first table is that of the step."""
    text = play("", "--story", "election", "--step", 7)
    assert "You take over here: Node 1 loses power" in text
    assert re.search(r"node 1 +down", text)


@pytest.mark.parametrize("key", [EOFError, KeyboardInterrupt])
def test_at_the_prompt_a_mistake_is_explained_and_a_key_ends_it(monkeypatch, capsys, key):
    """Enter alone is a step, typed text stays text, and Ctrl-D or Ctrl-C leaves quietly."""
    lines = ["\x1b[2J", "undo", ""]

    def typed(_prompt):
        if not lines:
            raise key
        return lines.pop(0)

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("builtins.input", typed)
    Prompt({}).run()
    text = capsys.readouterr().out
    assert r"there is no command '\x1b[2J'" in text
    assert "nothing to undo" in text
    assert "sends PreVote" in text


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("play election", "--story NAME"),
        ("play --story zab --nodes 5", "its own engine and nodes"),
        ("election --step 3", "an option of `quorate learn play`"),
    ],
)
def test_options_that_do_not_fit_are_refused(arguments, message):
    """None is silently ignored."""
    with pytest.raises(UsageError, match=message):
        CliRunner().invoke(cli, ["learn", *arguments.split()], catch_exceptions=False)
