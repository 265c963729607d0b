"""The recorder: live calls become a history that a checker may trust."""

import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

from quorate.checking import recorder as recorder_module
from quorate.checking.reading import read_history
from quorate.checking.recorder import Recorder
from quorate.checking.verdict import Budget
from quorate.errors import NoQuorum, UsageError
from support import ROOT


def test_calls_and_returns_share_one_row_of_positions() -> None:
    """Order is what counts; times are carried along."""
    recorder = Recorder("register")
    write = recorder.invoke("a", "write", None, 1, 100)
    read = recorder.invoke("b", "read", None, None, 150)
    recorder.ok(write, None, 200)
    recorder.ok(read, 1, 250)
    history = recorder.history()
    assert history.model == "register"
    assert [(found.invoked, found.returned) for found in history.operations] == [(0, 2), (1, 3)]
    assert [(found.invoked_ns, found.returned_ns) for found in history.operations] == [
        (100, 200),
        (150, 250),
    ]


def test_after_an_unknown_outcome_a_client_is_another_process() -> None:
    """The lost call stays open for ever, so its process must not call again."""
    recorder = Recorder()
    recorder.unknown(recorder.invoke("a", "write", None, 1))
    recorder.ok(recorder.invoke("b", "write", None, 2))
    recorder.ok(recorder.invoke("a", "write", None, 3))
    operations = recorder.history().operations
    assert operations[0].is_unknown
    assert len({found.process for found in operations}) == 3


def test_what_failed_is_counted_and_left_out() -> None:
    """It did not happen, so no checker may see it; the client goes on as the same process."""
    recorder = Recorder()
    recorder.fail(recorder.invoke("a", "write", None, 1))
    recorder.ok(recorder.invoke("a", "write", None, 2))
    history = recorder.history()
    assert history.failed == 1
    assert [(found.argument, found.process) for found in history.operations] == [(2, 0)]


def test_calls_still_open_have_unknown_outcome() -> None:
    """A history may be taken at any time."""
    recorder = Recorder()
    call = recorder.invoke("a", "write", None, 1)
    assert recorder.history().operations[0].is_unknown
    recorder.ok(call)
    assert not recorder.history().operations[0].is_unknown


def test_values_are_frozen() -> None:
    """What a model hashes and compares must not change afterwards."""
    recorder = Recorder()
    argument = [1, {"b": [2], "a": bytearray(b"x")}]
    recorder.ok(recorder.invoke("a", "txn", ["k"], argument), [[1]])
    argument.append(3)
    operation = recorder.history().operations[0]
    assert operation.argument == (1, (("a", b"x"), ("b", (2,))))
    assert (operation.key, operation.result) == (("k",), ((1,),))


def test_wrong_use_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two calls of a client at once, two returns of a call, and more than fits."""
    recorder = Recorder()
    call = recorder.invoke("a", "read")
    with pytest.raises(UsageError, match="'a' calls write while its read is open"):
        recorder.invoke("a", "write")
    recorder.ok(call, 1)
    with pytest.raises(UsageError, match="has returned already"):
        recorder.unknown(call)
    monkeypatch.setattr(recorder_module, "OPERATIONS_MAX", 1)
    with pytest.raises(UsageError, match="use another one"):
        recorder.invoke("a", "read")


def test_the_pages_example_passes_and_finds_a_lost_write() -> None:
    """The example in docs/guides/checking.md runs; ``check`` raises with the explanation."""
    page = (ROOT / "docs" / "guides/checking.md").read_text(encoding="utf-8")
    example = page.partition("```python\n")[2].partition("```")[0]
    exec(example, {})
    with pytest.raises(AssertionError, match=r"(?s)not linearizable.*read -> nothing"):
        exec(example.replace('store["a"] = 1', "pass"), {})


@pytest.mark.parametrize(
    ("error", "failed"), [(NoQuorum, 1), (KeyError, 1), (TimeoutError, 0), (KeyboardInterrupt, 0)]
)
def test_an_exception_is_an_unknown_outcome_or_a_failure(
    error: type[BaseException], failed: int
) -> None:
    """It propagates, and only an unknown outcome retires the process."""
    recorder = Recorder(failures=(KeyError,))
    with pytest.raises(error), recorder.call("write", "a", 1):
        raise error
    with recorder.call("read", "a"):
        pass
    history = recorder.history()
    assert history.failed == failed
    found = [(it.process, it.is_unknown) for it in history.operations]
    assert found == ([(0, False)] if failed else [(0, True), (1, False)])


def test_a_check_that_proves_nothing_fails() -> None:
    """Neither an empty history nor an undecided one passes."""
    recorder = Recorder()
    with pytest.raises(AssertionError, match="proves nothing"):
        recorder.check()
    with recorder.call("write", "a", 1):
        pass
    with pytest.raises(AssertionError, match="undecided"):
        recorder.check(Budget(0))


def test_threads_share_a_recorder() -> None:
    """No operation is lost or misplaced, however the threads interleave."""
    recorder = Recorder()
    store: dict[int, int] = {}

    def work(value: int) -> None:
        key = value // 10
        with recorder.call("write", key, value):
            store[key] = value
        with recorder.call("read", key) as call:
            call.result = store[key]

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(1000)))
    finally:
        sys.setswitchinterval(interval)
    recorder.check()
    assert len(read_history(recorder.jsonl().encode(), "h").operations) == 2000


def test_files_of_several_recorders_can_be_concatenated() -> None:
    """Names keep the processes apart, and the clock restores the order."""
    clock = count(1).__next__
    a, b = (Recorder("register", name=name, clock=clock) for name in "ab")
    with b.call("read"), a.call("write", None, 1), b.call("read"):
        pass
    history = read_history((a.jsonl() + b.jsonl()).encode(), "h")
    found = [(it.process, it.invoked, it.returned) for it in history.operations]
    assert found == [("b-0", 0, 5), ("a-0", 1, 4), ("b-1", 2, 3)]
