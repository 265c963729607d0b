"""The lessons of ``quorate learn`` say what the code does, and fail if it does something else."""

import re
from xml.etree import ElementTree as ET

import pytest
from click.testing import CliRunner

from quorate.cli.learn import terminal
from quorate.cli.main import cli
from quorate.errors import InvariantBroken, UsageError
from quorate.lab.lessons.catalogue import EXPERIMENTS, LESSONS, STORIES, lesson_named
from quorate.lab.lessons.experiments.checkers import SMALL_RUNS
from quorate.lab.lessons.figures import Bar, Bars, draw
from quorate.lab.lessons.scripted_run import ScriptedRun
from quorate.lab.lessons.story import Step, narrate, tell
from quorate.lab.mutants.catalogue import mutant_named
from support import ROOT

from .experiments import checked_result

DOCS = ROOT / "docs"
each_story = pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)


def learn(*arguments):
    result = CliRunner().invoke(cli, ["learn", *map(str, arguments)], catch_exceptions=False)
    assert result.exit_code == 0
    return result.output


def variants():
    for story in STORIES:
        for seed, latency_us in [(1, 12_000), (2, 5_000), (3, 16_000)]:
            marks = [pytest.mark.long] if story.scenario.groups > 1 and seed > 1 else []
            yield pytest.param(story, seed, latency_us, marks=marks, id=f"{story.name}-{seed}")


@pytest.mark.sampled
@pytest.mark.parametrize(("story", "seed", "latency_us"), list(variants()))
def test_story_holds_whatever_the_seed_and_latency(story, seed, latency_us):
    """Ten steps happen in order, and only the mutant violates a property."""
    real, broken = tell(story, seed, latency_us)
    assert len(real.moments) == 10
    assert real.violation is None
    assert broken.violation is not None


@pytest.mark.sampled
@each_story
def test_the_mutants_script_breaks_nothing_in_the_real_code(story):
    """The violation comes from the missing rule, not from the script."""
    with pytest.raises(InvariantBroken, match="the run never reached"):
        narrate(story.run(story.scenario), story.mutant_script)


def test_a_story_fails_when_the_engine_changes():
    """RA-3: an engine that commits old entries by counting makes a step of Figure 8 untrue."""
    story = lesson_named("figure-8")
    with story.mutant.applied(), pytest.raises(InvariantBroken, match="still does not commit"):
        narrate(ScriptedRun(story.scenario), story.script)


@pytest.mark.parametrize("change", [{"property": "log matching"}, {"holds": lambda: False}])
def test_a_story_fails_when_its_mutant_breaks_something_else(change):
    """The last step must name the violated property and describe the state."""
    story = lesson_named("election")

    def script(run):
        for step in story.mutant_script(run):
            yield step if isinstance(step, Step) else step._replace(**change)

    with pytest.raises(InvariantBroken):
        tell(story._replace(mutant_script=script))


@pytest.mark.long
@pytest.mark.parametrize(
    "experiment",
    [each for each in EXPERIMENTS if each is not SMALL_RUNS],  # see test_small_runs.py
    ids=lambda each: each.name,
)
def test_experiment_supports_its_conclusion(experiment, capsys, monkeypatch):
    """Each one confirms its conclusion, and has a text of 60 columns and pictures that fit."""
    checked_result(experiment, capsys, monkeypatch)


def test_the_first_lesson_says_why_consensus_is_needed():
    """Two primaries acknowledge, and one's write is lost; a majority loses nothing."""
    text = learn(LESSONS[0].name)
    assert re.search(r"primary x=1 y=2 +primary x=1 z=3", text)
    assert re.search(r"one copy +loses x=1", text)
    assert re.search(r"primary and backup +keeps all +loses y=2", text)
    assert re.search(r"majority of three +keeps all +keeps all", text)
    assert "quorate learn play\n" in text


def test_the_first_lesson_fails_if_the_backup_never_takes_over(monkeypatch):
    """Its verdicts come from the runs."""
    monkeypatch.setattr("quorate.lab.lessons.theory.primary_backup.TIMEOUT_MS", 10**9)
    with pytest.raises(InvariantBroken, match="contradicts its conclusion"):
        LESSONS[0].run(lambda _: None)


def test_an_experiment_fails_when_the_code_contradicts_it(monkeypatch):
    """If digests missed the hour, the lesson on determinism would not claim that they catch it."""
    monkeypatch.delattr("quorate.lab.lessons.experiments.state_machines._StampedCells.digest")
    with pytest.raises(InvariantBroken, match="contradicts its conclusion"):
        lesson_named("determinism").run(lambda _: None)


def test_text_in_a_picture_stays_text():
    """Markup in a label is escaped, and bars of zero can be drawn."""
    picture = draw('"<', [Bars("<b>", [Bar("a & b", 0, "</svg>")])])
    assert {"<b>", "a & b", "</svg>"} <= set(ET.fromstring(picture).itertext())


def test_every_theory_point_has_a_lesson_and_every_lesson_is_listed():
    """The command and docs/learning/theory.md name all lessons, the page with their points."""
    assert len({lesson_named(f"th-{number}").name for number in range(1, 15)}) == 14
    listed, page = learn(), (DOCS / "learning/theory.md").read_text(encoding="utf-8")
    for lesson in LESSONS:
        assert f"  {lesson.name} " in listed
        (row,) = re.findall(rf"^\| `quorate learn {lesson.name}` .*", page, re.MULTILINE)
        assert lesson.point in row


def test_a_story_in_the_terminal(monkeypatch):
    """It shows logs, clients and the mutant, within 80 columns and without waiting for a key."""
    monkeypatch.setenv("COLUMNS", "80")
    text = learn("Log", "repair")
    assert re.search(r"node 1 \* +leader +1 +1 +\[1 123\] +\[1 x=1\] +\(1 x=2\) +\(1 x=3\)", text)
    assert "client at node 1: write x 2 -> outcome unknown" in text
    assert text.index("10/10") < text.index("What breaks") < text.index('"log matching"')
    assert max(map(len, (text + learn("membership")).splitlines())) <= 80


@pytest.mark.parametrize(
    ("name", "row"),
    [
        ("paxos", r"node 2 \* +proposer +1 +ballot 2 +ballot 1"),
        ("zab", r"node 2 \* +leading +broadcast +2 +2:4"),
    ],
)
def test_paxos_and_zab_have_their_own_words(monkeypatch, name, row):
    """Their tables have no term, vote or candidate, and the last lines say how to take over."""
    monkeypatch.setenv("COLUMNS", "60")
    text = learn(name)
    tables = "\n".join(line for line in text.splitlines() if line.startswith("  "))
    assert re.search(row, tables)
    assert not re.search(r"term|vote|candidate|follower|entry", tables)
    assert f"quorate learn play --story {name} --step 1" in text
    assert max(map(len, text.splitlines())) <= 60


@pytest.mark.long
def test_a_story_of_groups_in_the_terminal(monkeypatch):
    """Each group has its balances and the entries of transfers, within 80 columns."""
    monkeypatch.setenv("COLUMNS", "80")
    text = learn("two-phase-commit")
    assert "Group 2 holds a2=100 locked, b2=100" in text
    assert re.search(r"node 2.1 \* +leader .*\[1 prepare tx2\] +\[1 abort tx2\]", text)
    assert "client 2: balance a2 -> waiting" in text
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.long
@pytest.mark.parametrize(
    ("mutant", "step"),
    [("read-ignores-locks", "waits at the lock"), ("participant-aborts-alone", "after prepare")],
)
def test_the_story_of_groups_fails_when_a_rule_of_commit_is_missing(mutant, step):
    """The step that tells of the rule is never reached."""
    story = lesson_named("two-phase-commit")
    with mutant_named(mutant).applied(), pytest.raises(InvariantBroken, match=step):
        narrate(story.run(story.scenario), story.script)


def test_a_reader_steps_with_keys_and_quits_with_q(monkeypatch, capsys):
    """Each key shows one more step."""
    monkeypatch.setattr("click.getchar", iter("\r q").__next__)
    terminal.show_story(STORIES[0], *tell(STORIES[0]), pauses=True)
    text = capsys.readouterr().out
    assert re.findall(r"(\d+)/\d+  ", text) == ["1", "2", "3"]
    assert "quorate learn play --story election --step 3" in text


def test_open_hands_the_page_to_a_browser(tmp_path, monkeypatch):
    """The files are written, and without a browser the user is told so."""
    opened = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    page, picture = tmp_path / "new" / "a.html", tmp_path / "a.svg"
    assert "found no browser" in learn("th-8", "--open", "--html", page, "--svg", picture)
    assert opened == [page.as_uri()]
    assert picture.read_bytes() in page.read_bytes()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["elektion"], "did you mean election"),
        ([""], "there is no lesson"),
        (["--open"], "name a lesson"),
        (["cap", "--svg", "cap.svg"], "use --html"),
    ],
)
def test_mistakes_are_explained(arguments, message):
    """A wrong name or option gets an error that says what to do."""
    with pytest.raises(UsageError, match=message):
        learn(*arguments)
