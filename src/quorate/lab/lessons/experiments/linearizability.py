"""Experiments with the linearizability checker: its cost, its verdicts and its models."""

from collections.abc import Sequence
from typing import Any

from quorate.checking.history import History, Operation
from quorate.checking.linearizability import check
from quorate.checking.models.catalogue import model_named
from quorate.checking.sessions import check_sessions
from quorate.checking.verdict import Answer
from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.figures import Bar, Bars, Span, Timeline
from quorate.lab.simulation.world import Rng

Call = tuple[str, int, int, str, Any, Any]
"""Client, position of the call and of the return, function, argument, result."""

SESSIONS = "sessions"


def timeline(title: str, model: str, operations: list[Operation]) -> tuple[Timeline, bool]:
    """Check a history; return its picture, and whether the checker accepts it."""
    history = History(operations)
    if model == SESSIONS:
        found = check_sessions(history)
        answer, wrong = found.answer, found.pair[1] if found.pair else None
        describe = _describe_session
    else:
        verdict = check(history, model_named(model))
        answer = verdict.answer
        wrong = verdict.counterexample.last if verdict.counterexample else None
        describe = model_named(model).describe_operation
    spans = [
        Span(
            f"client {each.process}",
            each.invoked - operations[0].invoked,
            each.returned - operations[0].invoked,
            describe(each),
            "bad" if each == wrong else "good",
        )
        for each in operations
    ]
    is_accepted = answer is Answer.LINEARIZABLE
    return Timeline(f"{title}: {'accepted' if is_accepted else 'rejected'}", spans), is_accepted


def _describe_session(operation: Operation) -> str:
    if operation.function == "write":
        return f"write {operation.argument}"
    return f"read {operation.result[0]}"


def _checked(title: str, model: str, calls: Sequence[Call]) -> tuple[Timeline, bool]:
    key = "/a" if model == "tree" else None
    operations = [
        Operation(client, function, key, argument, result, invoked, returned)
        for client, invoked, returned, function, argument, result in calls
    ]
    return timeline(title, model, operations)


def _in_turn(*calls: tuple[str, str, Any, Any]) -> list[Call]:
    """Operations that do not overlap."""
    return [(call[0], 2 * n, 2 * n + 1, *call[1:]) for n, call in enumerate(calls)]


def _anomalies(_: Progress) -> Result:
    one, two, add = ("A", "write", 1, None), ("A", "write", 2, None), ("A", "add", 1, 1)
    swap = ("A", "cas", (1, 2), True)

    def reads_during_write(*values: int) -> list[Call]:
        reads = [("B", 3 + 2 * n, 4 + 2 * n, "read", None, v) for n, v in enumerate(values)]
        return [*_in_turn(one), ("A", 2, 3 + 2 * len(values), "write", 2, None), *reads]

    checked = [
        _checked("Stale read", "register", _in_turn(one, two, ("B", "read", None, 1))),
        _checked("The same read during the write", "register", reads_during_write(1)),
        _checked("Lost update", "register", _in_turn(one, swap, ("B", "cas", (1, 3), True))),
        _checked("The second fails", "register", _in_turn(one, swap, ("B", "cas", (1, 3), False))),
        _checked("Applied twice", "counter", _in_turn(add, ("B", "read", None, 2))),
        _checked("Applied once", "counter", _in_turn(add, ("B", "read", None, 1))),
        _checked("Reads go back", "register", reads_during_write(2, 1)),
        _checked("Reads go forward", "register", reads_during_write(1, 2)),
    ]
    return Result(
        "A history is linearizable if each operation can take effect at one instant between its "
        "call and its return. The checker gets four known anomalies, each with a correct twin.",
        [figure for figure, _ in checked],
        confirm(
            [is_accepted for _, is_accepted in checked] == [False, True] * 4,
            "It rejects each anomaly at the marked operation, and accepts each twin. The "
            "operations that returned earlier are the longest prefix that has an explanation.",
        ),
        columns=2,
    )


def _models(_: Progress) -> Result:
    both = (("w", "x", 1), ("w", "y", 1))
    asked, half = (("r", "x", None), ("r", "y", None)), (("r", "x", 1), ("r", "y", 0))
    writes = (("A", "write", 1, 1), ("A", "write", 2, 2))
    cases: dict[tuple[str, str], Sequence[tuple[str, str, Any, Any]]] = {
        ("register", "a value that was never written"): (
            ("A", "write", 1, None),
            ("B", "read", None, 7),
        ),
        ("cas-map", "a deleted key returns"): (
            ("A", "write", 1, None),
            ("A", "delete", None, True),
            ("B", "read", None, 1),
        ),
        ("lock", "two holders"): (("A", "acquire", None, 1), ("B", "acquire", None, 2)),
        ("semaphore:2", "three holders"): [(c, "acquire", None, n) for n, c in enumerate("ABC", 1)],
        ("queue", "an item is delivered twice"): (
            ("A", "enqueue", 1, None),
            ("A", "dequeue", None, 1),
            ("B", "dequeue", None, 1),
        ),
        ("tree", "a write ignores the version"): (
            ("A", "create", "x", None),
            ("B", "set", ("y", 3), 1),
        ),
        ("multi-register:0", "half a transaction is visible"): (
            ("A", "txn", both, None),
            ("B", "txn", asked, half),
        ),
        (SESSIONS, "a client misses its own write"): (*writes, ("A", "read", None, (1, 1))),
        (SESSIONS, "a client misses another's write"): (*writes, ("B", "read", None, (1, 1))),
    }
    checked = [
        _checked(f"{model}, {case}", model, _in_turn(*calls))
        for (model, case), calls in cases.items()
    ]
    return Result(
        "A model says what one copy of an object would answer to one operation at a time. Each "
        "model here gets a history with the mistake that it exists to find.",
        [figure for figure, _ in checked],
        confirm(
            [is_accepted for _, is_accepted in checked] == [False] * 8 + [True],
            "Only the last history passes: ZooKeeper's session guarantees are weaker than "
            "linearizability, and allow a stale read of another client's write.",
        ),
    )


def _correct_history(count: int, clients: int, keys: int) -> History:
    """Overlapping reads and writes of five values, each of which takes effect when it returns."""
    rng = Rng(1, "history")
    values: dict[int, int] = {}
    called: dict[int, int] = {}
    operations: list[Operation] = []
    position = 0
    while len(operations) < count:
        client, key, position = rng.draw(clients), rng.draw(keys), position + 2
        if client in called:
            span = called[client], position
            if rng.chance(0.5):
                values[key] = rng.draw(5)
                operations.append(Operation(client, "write", key, values[key], None, *span))
            else:
                operations.append(Operation(client, "read", key, None, values.get(key), *span))
        called[client] = position + 1
    return History(sorted(operations, key=lambda each: each.invoked))


def _checker(progress: Progress) -> Result:
    model = model_named("cas-map")
    lengths, overlaps, answers = [], [], []
    for count in (2_500, 5_000, 10_000, 20_000):
        progress(f"{count:,} operations")
        verdict = check(_correct_history(count, clients=20, keys=100), model)
        states = verdict.configurations
        lengths.append(Bar(f"{count:,} operations", states, f"{states:,}"))
        answers.append(verdict.answer is Answer.LINEARIZABLE)
    for clients in (2, 4, 6, 8, 10):
        progress(f"{clients} clients")
        history = _correct_history(300, clients, keys=1)
        end = max(each.returned for each in history.operations)
        for value in (1, 2):  # two reads that differ, with no write between them
            at = end + 2 * value
            history.operations.append(Operation(0, "read", 0, None, value, at, at + 1))
        verdict = check(history, model)
        states = verdict.configurations
        overlaps.append(Bar(f"{clients} clients at once", states, f"{states:,}", "bad"))
        answers.append(verdict.answer is Answer.NOT_LINEARIZABLE)
    is_linear = lengths[-1].value < 10 * lengths[0].value
    return Result(
        "Checking linearizability is NP-complete. The checker searches each key on its own for "
        "an order that explains all results; the bars count the states that it visits.",
        [
            Bars("Correct histories of 20 clients on 100 keys", lengths),
            Bars("300 operations on one key, then a wrong read", overlaps),
        ],
        confirm(
            all(answers) and is_linear and overlaps[-1].value > 20 * overlaps[0].value,
            "The work grows in proportion to the length of a history, but much faster with the "
            "number of operations that overlap on one key. Keep that number near ten or below.",
        ),
    )


CHECKER = Experiment("checker", "What it costs to check linearizability", _checker, "TH-7")
ANOMALIES = Experiment("anomalies", "Four histories that are not linearizable", _anomalies, "TH-8")
MODELS = Experiment("models", "What the checker's models reject", _models, "TH-9")
