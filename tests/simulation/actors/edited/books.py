"""What a history's actors should hold and hear. The bodies of their methods are here."""

from collections import Counter
from typing import NamedTuple

import quorate
from simulation.actors.edited.meaning import (
    Thing,
    as_dicts,
    compare,
    obstacles,
    uids_in,
    without_dropped,
)
from simulation.actors.edited.program import ERRORS, Program

REMINDER_MS = 3_600_000


class Written(NamedTuple):
    """The meaning of a value, and how it travels: as "state", "argument", "result" and so on.

    ``before`` is set for a state that a query has shown, which need not write its names anew.
    """

    channel: str
    value: object
    writer: Program
    before: "Written | None" = None
    is_untyped: bool = False  # an answer for which no annotation names a class


class Books:
    """Judges each value that a worker or caller reads or refuses.

    Attributes:
        states: by key, what was last written or shown.
        jobs: by key and tag, the calls and messages that have not run to their end; reminders have
            the name of their method for a tag.
        answers: by tag, the result or error of the latest run.
        refusals: all that was refused.
        outcomes: counts "kept", "refused" and "a dict", by channel and by kind of edit.
    """

    def __init__(self, rng, fail):
        self._rng, self._fail = rng, fail
        self.states, self.jobs, self.answers, self.outcomes = {}, {}, {}, Counter()
        self.refusals = []

    def read(self, written, release, seen):
        """Assert that a value has kept its meaning; return what is now known of it."""
        value = as_dicts(written.value, release.program) if written.is_untyped else written.value
        outcome = "kept" if uids_in(value) == uids_in(written.value) else "a dict"
        expected = without_dropped(value, release.program)
        try:
            known = compare(expected, seen, release.defaults, written.channel)
        except AssertionError as error:
            error.add_note(f"{written.channel} {written.value}\nread by {release.name} as {seen}")
            raise
        self.count(written, release.program, outcome)
        return known

    def refused(self, text, releases, *values):
        """Assert that one of the releases has a cause to refuse one of the values, and names it."""
        causes, values = set(), list(values)
        for written in filter(None, values):
            values.append(written.before)
            for release in releases:
                causes |= (names := obstacles(written.value, release.program, written.channel))
                if any(name in text for name in names):
                    self.count(written, release.program, "refused")
                    self.refusals.append(written)
                    return
        fault = f"names none of {sorted(causes)}" if causes else "has no cause"
        shown = "\n".join(f"{it.channel} {it.value}" for it in values if it)
        raise AssertionError(f"a refusal {fault}: {text}\n{[it.name for it in releases]}\n{shown}")

    def count(self, written, reader, outcome):
        uids, between = uids_in(written.value), set(written.writer.edits) ^ set(reader.edits)
        if met := [kind for kind, touched in between if touched & uids]:
            self.outcomes[written.channel, outcome] += 1
        if len(met) == 1:
            self.outcomes[met[0], outcome] += 1

    def probe(self, release, name, actor, /, tag=None, **arguments):
        """Run a method: judge what it sees, then write and answer random values."""
        try:
            answer = self._run(release, name, actor, tag or name, arguments)
        except Exception as error:
            self._fail(error)  # a worker would take it for the method's own
            raise
        if isinstance(answer, Exception):
            raise answer
        return answer

    def _run(self, release, name, actor, tag, arguments):
        rng, program, key = self._rng, release.program, quorate.this_call().key
        new = Written("state", Thing(program.actor, program, {}), program)
        state = self.read(self.states.get(key, new), release, release.meaning(actor))
        if name == "show":
            self.states[key] = Written("state", state, program, self.states.get(key))
            return key
        assert (key, tag) in self.jobs, f"{name} of {key} runs twice, or was never asked for"
        (method,) = [it for it in program.methods if it.name == name]
        self.read(self.jobs[key, tag], release, release.thing(method, arguments))
        if method.kind == "command" and tag not in self.answers and rng.random() < 0.3:
            kind = release.types[rng.choice(program.of(*ERRORS)).uid]
            channel, answer = "error", kind(release.make(rng, rng.choice([("Any",), ("int",)])))
        else:
            del self.jobs[key, tag]
            channel, answer = "result", release.make(rng, method.hint)
            self._write(release, actor, key, state)
            reminder = rng.choice(program.methods)
            if method.kind == "command" and reminder.kind == "reminder":
                self._remind(program, actor, key, reminder)
        is_untyped = channel == "error" or ("Any",) in (method.hint, method.hint[-1])
        self.answers[tag] = Written(channel, release.meaning(answer), program, None, is_untyped)
        return answer

    def _write(self, release, actor, key, state):
        for part in release.program.actor.parts:
            if self._rng.random() < 0.5:
                setattr(actor, part.name, value := release.make(self._rng, part.hint))
                state.slots[part.uid] = state.slots[part.uid]._replace(value=release.meaning(value))
        self.states[key] = Written("state", state, release.program)

    def _remind(self, program, actor, key, method):
        if (key, method.name) not in self.jobs:
            quorate.remind(getattr(actor, method.name), after_ms=REMINDER_MS)
            self.jobs[key, method.name] = Written("reminder", Thing(method, program, {}), program)
