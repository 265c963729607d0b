"""Jepsen's conventions, for every model that is inferred and in every format; the initial value."""

import json

import pytest
from click.testing import CliRunner, Result

from quorate.cli.check import command

# Sequential operations as (function, value of the call, value of the ok). LAST is the right value
# in a correct history, and the wrong one in a faulty history.
LAST = "LAST"
TESTS = {
    "counter": ([("add", 1, 1), ("add", 1, 1), ("read", None, LAST)], 2, 1),
    "counter with sums": ([("add", 1, 1), ("add", 1, 2), ("add", 1, LAST)], 3, 2),
    "register": ([("write", 1, 1), ("write", 2, 2), ("read", None, LAST)], 2, 1),
    "register without reads": ([("write", 1, 1), ("cas", [LAST, 3], [LAST, 3])], 1, 2),
    "kv": ([("get", None, None), ("put", "a", "a"), ("get", None, LAST)], "a", None),
    "queue": ([("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, LAST)], 1, 3),
    "txn": (
        [("txn", [["w", 1, 2]], [["w", 1, 2]]), ("txn", [["r", 1, None]], [["r", 1, LAST]])], 2, 3,
    ),
    "txn called read": (
        [("write", [["w", 1, 2]], [["w", 1, 2]]), ("read", [["r", 1, None]], [["r", 1, LAST]])],
        2, 3,
    ),
}  # fmt: skip


def written(form: str, operations: list[tuple[str, object, object]]) -> str:
    lines = []
    for function, called, returned in operations:
        for kind, value in (("invoke", called), ("ok", returned)):
            edn = json.dumps(value).replace(",", "").replace("null", "nil")
            lines.append(
                {
                    "edn": f"{{:type :{kind}, :f :{function}, :value {edn}, :process 0}}",
                    "log": f"INFO  jepsen.util - 0\t:{kind}\t:{function}\t{edn}",
                    "json": json.dumps({"type": kind, "f": function, "value": value, "process": 0}),
                }[form]
            )
    return "\n".join(lines) + "\n"


def check(text: str, *options: str) -> Result:
    return CliRunner().invoke(command, [*options, "-"], input=text)


@pytest.mark.parametrize("keys", [(), (7, 8)], ids=["one object", "independent"])
@pytest.mark.parametrize("form", ["edn", "json", "log"])
@pytest.mark.parametrize("name", TESTS)
def test_a_correct_history_passes_and_a_faulty_one_does_not(
    name: str, form: str, keys: tuple[int, ...]
) -> None:
    """No option is needed."""
    operations, right, wrong = TESTS[name]
    if keys:
        operations = [(f, [key, a], [key, b]) for f, a, b in operations for key in keys]
    for last, exit_code in ((right, 0), (wrong, 1)):
        filled = json.loads(json.dumps(operations).replace(f'"{LAST}"', json.dumps(last)))
        result = check(written(form, filled))
        assert result.exit_code == exit_code, result.output


def test_independent_mutexes_are_taken_apart() -> None:
    """Two keys may be held at once, one key not twice."""
    for second, exit_code in ((8, 0), (7, 1)):
        operations = [("acquire", [key, None], [key, None]) for key in (7, second)]
        assert check(written("edn", operations)).exit_code == exit_code


def test_in_quorates_own_format_an_add_returns_the_sum() -> None:
    """A lost update must not pass for Jepsen's convention."""
    text = written("json", [("add", 1, 1), ("add", 1, 1)])
    assert check(text).exit_code == 0
    assert check(text.replace('"f"', '"function"')).exit_code == 1


@pytest.mark.parametrize(
    ("operations", "message"),
    [
        ([("add", 1, 1), ("read", None, [1])], "test of a set"),
        ([("read", [7, None], [8, 1])], "about key 7"),
    ],
)
def test_what_would_be_misread_is_refused(
    operations: list[tuple[str, object, object]], message: str
) -> None:
    """Exit code 2, not a verdict."""
    result = check(written("edn", operations))
    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.parametrize(
    ("operations", "model"),
    [
        ([("read", None, 0), ("write", 0, 0)], "register:0"),
        ([("cas", [3, 4], [3, 4])], "cas-register:3"),
        ([("read", None, 5), ("add", 1, 1), ("read", None, 6)], "counter:5"),
        ([("txn", [["r", 1, None]], [["r", 1, 0]])], "multi-register:0"),
        ([("write", 1, 1), ("read", None, 0)], ""),
        ([("add", 1, 1), ("read", None, 5)], ""),
        ([("read", None, "0")], ""),
    ],
)
def test_the_initial_value_is_hinted_at(
    operations: list[tuple[str, object, object]], model: str
) -> None:
    """The verdict stays, and the hinted model passes. No hint excuses a read after a write."""
    text = written("edn", operations)
    result = check(text)
    assert result.exit_code == 1
    assert result.stderr.partition("pass --model ")[2].strip() == model
    if model:
        assert check(text, "--model", model).exit_code == 0
        assert model in json.loads(check(text, "--json").stdout)["histories"][0]["hint"]
