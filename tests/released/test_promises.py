"""What a release documented works in this one: names, commands, settings, metrics, answers.

``breaks.py`` decides which changes break programs, ``record.py`` records a release. If a test here
fails, change the code, not the record.

Not promised, so a release may change them on purpose: sizes, times and limits by default (but the
few in ``offered.py`` that clients rely on), the words of messages, the order of keys and rows.
"""

import json
from pathlib import Path
from typing import Any

import pytest

from released.answers import answers
from released.breaks import breaks
from released.group_answers import group_answers
from released.offered import offered

HERE = Path(__file__).parent
RELEASES = sorted(path.parent.name for path in HERE.glob("*/promises.json"))
NEWEST = "d4f4c14a"  # it has every kind of promise


def promised(release: str) -> Any:
    return json.loads((HERE / release / "promises.json").read_text(encoding="utf-8"))


@pytest.fixture(scope="module")
def present() -> dict[str, dict[str, Any]]:
    return offered()


@pytest.mark.parametrize("release", RELEASES)
def test_what_a_release_offered_is_offered_now(release: str, present: Any) -> None:
    """Every documented name, command, setting, metric, event and model, used as it was then."""
    changelog = (HERE.parents[1] / "CHANGELOG.md").read_text(encoding="utf-8")
    assert list(breaks(promised(release), present, changelog)) == []


@pytest.mark.process
def test_nodes_and_commands_answer_as_they_did(tmp_path_factory: pytest.TempPathFactory) -> None:
    """A cluster, groups and a machine give every page, key of JSON and code of a failure."""
    mktemp = tmp_path_factory.mktemp
    now = {"answers": answers(mktemp("cluster")) | group_answers(mktemp("groups"))}
    assert [message for release in RELEASES for message in breaks(promised(release), now)] == []


KINDS = sorted(promised(NEWEST))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
def test_a_name_that_is_gone_is_found(kind: str) -> None:
    """In each kind, and nothing else is reported; the changelog excuses events alone."""
    then = promised(NEWEST)
    now = then | {kind: dict(then[kind])}
    lost = sorted(then[kind])[len(then[kind]) // 2]
    del now[kind][lost]
    (message,) = breaks(then, now)
    assert message.startswith(f"{lost} is gone: ")
    assert len(list(breaks(then, now, f"- `{lost}` is gone"))) == (kind != "events")


BROKEN = {
    "a parameter is renamed": ("call", "(path, version=...)", "(path, revision=...)"),
    "a parameter is gone": ("call", "(path, *, version=...)", "(path)"),
    "a parameter is required": ("call", "(path, data=...)", "(path, data)"),
    "a new one is required": ("call", "(path)", "(path, data)"),
    "two change places": ("call", "(path, data)", "(data, path)"),
    "one is inserted": ("call", "(path, data=...)", "(path, acl=..., data=...)"),
    "one can only be named": ("call", "(path, data)", "(path, *, data)"),
    "further names are refused": ("call", "(path, **more)", "(path)"),
    "a tuple grows": ("unpacks", ["data", "stat"], ["data", "stat", "acl"]),
    "an error is caught no more": ("bases", ["Refused", "DidNotHappen"], ["Refused"]),
    "a member has another value": ("value", "created", "new"),
    "a function must be awaited": ("awaited", None, True),
    "an option takes a value": ("takes_value", None, True),
    "an option is required": ("required", [], ["--force"]),
    "an argument is required": ("arguments", [0, 1], [1, 1]),
    "an exit code is not given": ("exit_codes", ["0", "7"], ["0"]),
    "a failure has another code": ("code", 2, 1),
    "an action needs more": ("usage", "crash NODE", "crash NODE TIME"),
    "an action refuses a word": ("usage", "strike crash|kill", "strike crash"),
    "a word is refused": ("words", ["on", "off"], ["on"]),
    "a default is another": ("default", "127.0.0.1:2181", "0.0.0.0:2181"),
    "a metric has another type": ("type", "gauge", "counter"),
    "a metric has a further label": ("labels", None, "member"),
    "a field is gone": ("fields", ["epoch", "cause"], ["epoch"]),
    "a key is gone": ("keys", {"a": [{"b": "text"}]}, {"a": [{"c": "text"}]}),
    "a key is of another kind": ("keys", {"a": "number"}, {"a": "text"}),
}


@pytest.mark.parametrize("change", BROKEN)
def test_a_change_that_breaks_programs_is_found(change: str) -> None:
    """Once, and under the name of what has changed."""
    fact, then, now = BROKEN[change]
    (message,) = breaks({"names": {"it": {fact: then}}}, {"names": {"it": {fact: now}}})
    assert message.startswith("it: ")


GROWN = {
    "a further parameter": ("call", "(path, *, a=...)", "(path, b=..., *, c=..., a=..., **d)"),
    "a named one can be placed": ("call", "(path, *, a=...)", "(path, a=...)"),
    "a required one can be left out": ("call", "(path, data)", "(path, data=...)"),
    "a further base class": ("bases", ["Refused"], ["Refused", "ValueError"]),
    "a further word": ("words", ["on"], ["on", "off"]),
    "a further argument": ("arguments", [1, 1], [0, 2]),
    "an action takes more": ("usage", "strike crash", "strike crash|kill [TIME]"),
    "a further key": ("keys", {"a": "number"}, {"a": "null|number", "b": "text"}),
    "no data this time": ("keys", {"a": {"*": "number"}, "b": ["text"]}, {"a": {}, "b": []}),
}


@pytest.mark.parametrize("change", GROWN)
def test_a_release_may_offer_more(change: str) -> None:
    """Additions are no breaks."""
    fact, then, now = GROWN[change]
    present = {"names": {"it": {fact: now}, "more": {}}, "further": {}}
    assert list(breaks({"names": {"it": {fact: then}}}, present)) == []
