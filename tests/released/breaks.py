"""Compares what a release promised to programs with what another one offers.

Additions are allowed: a new name, an optional parameter, a further word or key. Every other change
is reported in one sentence that names it and says how to keep old programs working.
"""

import inspect
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from released.offered import Facts

_REMEDIES = {
    "names": "keep the old name as an alias, and every parameter under its name",
    "commands": "accept the old spelling as a second name of the command or option",
    "settings": "accept the old key, flag and variable, with all their words",
    "variables": "read the variable under its old name as well",
    "pytest": "keep the fixture, marker or option under its old name as well",
    "metrics": "export it under the old name and labels as well",
    "events": "keep the event's name and fields, or name it in CHANGELOG.md (events.md)",
    "spans": "keep the name: dashboards and alerts search for it",
    "models": "keep the name in the catalogue of models",
    "faults": "keep the name: users store scenario files that contain it",
    "lessons": "accept the old name of the lesson as well",
    "answers": "keep the old keys beside the new ones: programs ignore keys they do not know",
}
_SAME = ("code", "default", "same_as", "type", "unpacks", "value", "variable")
_SAME_OR_NONE = ("awaited", "labels", "takes_value")
"""Adding one of these breaks programs, too."""

_KEPT = ("bases", "exit_codes", "fields", "words")


def breaks(
    promised: Mapping[str, Mapping[str, Facts]],
    present: Mapping[str, Mapping[str, Facts]],
    announced: Collection[str] = (),
) -> Iterator[str]:
    """Every promise that is broken; kinds that ``present`` does not contain are not compared.

    The events, options, settings and keys in ``announced`` may be gone, and those events changed.
    """
    for kind in promised.keys() & present.keys():
        for name, facts in promised[kind].items():
            if kind == "events" and name in announced:
                continue
            if name not in present[kind]:
                if not _is_announced(name.rpartition(" ")[2], announced):
                    yield f"{name} is gone: {_REMEDIES[kind]}"
                continue
            for message in _changes(facts, present[kind][name], announced):
                yield f"{name}: {message}: {_REMEDIES[kind]}"


def named_since(version: str, changelog: str) -> set[str]:
    """The words in backticks, in the changelog's entries for the releases after this one."""
    later, heading, _ = changelog.partition(f"\n## {version}\n")
    assert heading, f"the changelog has no entry for {version}"
    return set(re.findall(r"`([^`\s]+)`", later))


def _is_announced(word: str, announced: Collection[str]) -> bool:
    """A setting also counts under the name of its option."""
    return word in announced or "--" + word.replace("_", "-") in announced


def _changes(then: Facts, now: Facts, announced: Collection[str]) -> Iterator[str]:
    for fact in (*_SAME_OR_NONE, *(fact for fact in _SAME if fact in then)):
        if then.get(fact) != now.get(fact):
            yield f"{fact} was {then.get(fact)}, and is {now.get(fact)}"
    for fact in _KEPT:
        if lost := [word for word in then.get(fact, ()) if word not in now.get(fact, ())]:
            yield f"no longer among its {fact}: {', '.join(lost)}"
    if "usage" in then and not _takes(now["usage"].split(), then["usage"].split()):
        yield f"was used as {then['usage']}, and is as {now['usage']}"
    if "call" in then:
        yield from _refused_calls(then["call"], now.get("call", "()"))
    if "arguments" in then:
        (fewest, most), (fewest_now, most_now) = then["arguments"], now["arguments"]
        if fewest_now > fewest or most_now < most:
            yield f"took {fewest} to {most} arguments, and takes {fewest_now} to {most_now}"
    if new := sorted({*now.get("required", ())} - {*then.get("required", ())}):
        yield f"cannot be called any more without {', '.join(new)}"
    if "keys" in then:
        yield from _lost_keys(then["keys"], now["keys"], "", announced)


def _takes(now: list[str], then: list[str]) -> bool:
    """Whether a command line of old words still works: ``NODE crash|kill [TIME]``."""
    alternatives = [
        ({*old.split("|")}, {*new.split("|")}) for old, new in zip(then, now, strict=False)
    ]
    is_optional = all(word.startswith("[") for word in now[len(then) :])
    return len(now) >= len(then) and is_optional and all(old <= new for old, new in alternatives)


def _refused_calls(then: str, now: str) -> Iterator[str]:
    """Calls that worked, and now fail or pass an argument to another parameter."""
    before, after = (inspect.signature(eval(f"lambda {text[1:-1]}: 0")) for text in (then, now))
    parameters = before.parameters.values()
    unnamed = [p.name for p in parameters if p.kind == p.POSITIONAL_ONLY]
    by_place = [p for p in parameters if p.kind == p.POSITIONAL_OR_KEYWORD]
    by_name = [p for p in parameters if p.kind == p.KEYWORD_ONLY]
    optional = [p.name for p in (*by_place, *by_name) if p.default is not p.empty]
    calls = [
        (
            [p.name for p in by_place if p.name not in left_out],
            [p.name for p in by_name if p.name not in left_out],
        )
        for left_out in ([], optional)
    ]
    calls.append(([], [p.name for p in (*by_place, *by_name)]))
    if any(p.kind == p.VAR_KEYWORD for p in parameters):
        calls.append((calls[1][0], [*calls[1][1], "anything_else"]))
    for places, names in calls:
        shown = ", ".join([*places, *(f"{name}=" for name in names)])
        try:
            bound = after.bind(*[None] * len(unnamed), *places, **{name: name for name in names})
        except TypeError as error:
            yield f"called with ({shown}): {error}"
            return
        for name, given in bound.arguments.items():
            if isinstance(given, str) and given != name:  # else: what **keywords collected
                yield f"called with ({shown}): {name} receives the argument for {given}"
                return


def _lost_keys(then: Any, now: Any, path: str, announced: Collection[str]) -> Iterator[str]:
    """Keys that are missing from an answer, or whose values are of another kind."""
    if isinstance(then, dict) and isinstance(now, dict):
        for key, inner in then.items():
            if key in now:
                yield from _lost_keys(inner, now[key], f"{path}.{key}", announced)
            elif key != "*" and not _is_announced(key, announced):  # "*": no data this time
                yield f"it has no {path}.{key} any more"
    elif isinstance(then, list) and isinstance(now, list):
        if then and now:
            yield from _lost_keys(then[0], now[0], f"{path}[]", announced)
    elif isinstance(then, str) and isinstance(now, str):
        was, is_now = ({*kinds.split("|")} - {"null"} for kinds in (then, now))
        if was and is_now and not was & is_now:
            yield f"{path} was {then}, and is {now}"
    elif "null" not in (then, now):
        yield f"{path} was {_kind(then)}, and is {_kind(now)}"


def _kind(found: Any) -> str:
    return found if isinstance(found, str) else {dict: "an object", list: "a list"}[type(found)]
