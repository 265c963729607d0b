"""An experiment on TrueTime and commit wait (Corbett and others, "Spanner", OSDI 2012, §3, §4.1).

quorate has neither, so this is a model in whole milliseconds, which tries every schedule. In each,
write A in group 1 is answered, and then write B begins in group 2. A snapshot of both groups is
wrong if it shows B without A.
"""

from collections.abc import Iterator
from itertools import count, product
from typing import Final, NamedTuple

from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.figures import Bar, Bars, Cell, Table

EPSILON_MS: Final = 4
"""The usual uncertainty in the paper."""

REPLICATION_MS: Final = 1
_GAPS_MS: Final = range(4)
_WINDOW_MS: Final = 2 * EPSILON_MS
_DELAYS_MS: Final = range(2 * _WINDOW_MS)


class Interval(NamedTuple):
    """What a clock knows of the true time."""

    earliest: int
    latest: int

    def __str__(self) -> str:
        return f"[{self.earliest}, {self.latest}]"


class TrueTime(NamedTuple):
    """A clock that is ahead by ``error_ms``, and claims to be within ``epsilon_ms``."""

    epsilon_ms: int
    error_ms: int

    def now(self, true_ms: int) -> Interval:
        """Its reading at this true time."""
        shown_ms = true_ms + self.error_ms
        return Interval(shown_ms - self.epsilon_ms, shown_ms + self.epsilon_ms)

    def after(self, stamp: int, true_ms: int) -> bool:
        """Whether it is sure that ``stamp`` has passed."""
        return self.now(true_ms).earliest > stamp


class Write(NamedTuple):
    """A write's timestamp, and the true times of its request and its answer."""

    began_ms: int
    stamp: int
    answered_ms: int


def write(
    clock: TrueTime, began_ms: int, *, waits: bool, replication_ms: int = REPLICATION_MS
) -> Write:
    """Stamp a write with the latest possible time; answer once it is replicated and past."""
    stamp = clock.now(began_ms).latest
    times = count(began_ms + replication_ms)
    return Write(began_ms, stamp, next(t for t in times if not waits or clock.after(stamp, t)))


def wrong_by_timestamps(error_ms_max: int, *, waits: bool) -> list[bool]:
    """For each schedule, whether a snapshot at B's timestamp lacks A."""
    clocks = [TrueTime(EPSILON_MS, error) for error in range(-error_ms_max, error_ms_max + 1)]
    wrong = []
    for first, second, gap_ms in product(clocks, clocks, _GAPS_MS):
        a = write(first, 0, waits=waits)
        wrong.append(write(second, a.answered_ms + gap_ms, waits=waits).stamp < a.stamp)
    return wrong


def wrong_by_cut(*, waits: bool, is_measured: bool) -> list[bool]:
    """The same for the cuts that count. A cut reaches each group after a delay; A follows it."""
    wrong = []
    for first_ms, second_ms, gap_ms in product(_DELAYS_MS, _DELAYS_MS, _GAPS_MS):
        if not is_measured or max(first_ms, second_ms) < _WINDOW_MS:
            a_answered_ms = first_ms + (_WINDOW_MS if waits else REPLICATION_MS)
            wrong.append(a_answered_ms + gap_ms + REPLICATION_MS <= second_ms)
    return wrong


def _example(name: str, error_ms: int, *, waits: bool) -> Iterator[list[Cell]]:
    """Group 1's clock is ahead, and group 2's as far behind."""
    ahead, behind = TrueTime(EPSILON_MS, error_ms), TrueTime(EPSILON_MS, -error_ms)
    a = write(ahead, 100, waits=waits)
    b = write(behind, a.answered_ms, waits=waits)
    order = Cell("B before A", "bad") if b.stamp < a.stamp else Cell("A before B", "good")
    for label, clock, each, last in ((name, ahead, a, Cell("")), ("", behind, b, order)):
        interval = clock.now(each.began_ms)
        is_true = interval.earliest <= each.began_ms <= interval.latest
        yield [
            Cell(label),
            Cell(f"{'A' if each is a else 'B'} {each.began_ms} to {each.answered_ms}"),
            Cell(str(interval)) if is_true else Cell(f"{interval} false", "warning"),
            Cell(str(each.stamp)),
            last,
        ]


def _verdict(name: str, wrong: list[bool]) -> list[Cell]:
    return [Cell(name), Cell(f"{sum(wrong)} of {len(wrong)}", "bad" if any(wrong) else "good")]


def _cost(epsilon_ms: int) -> Bar:
    taken_ms = write(TrueTime(epsilon_ms, 0), 0, waits=True).answered_ms
    return Bar(f"ε = {epsilon_ms} ms", taken_ms, f"{taken_ms} ms, so {1000 // taken_ms} a second")


def _true_time(_: Progress) -> Result:
    false_ms = 2 * EPSILON_MS
    examples = [
        *_example("commit wait", EPSILON_MS - 1, waits=True),
        *_example("no wait", EPSILON_MS - 1, waits=False),
        *_example("wait, false ε", false_ms, waits=True),
    ]
    stamped = [
        _verdict("commit wait, clocks within ε", wrong_by_timestamps(EPSILON_MS, waits=True)),
        _verdict("no wait, clocks within ε", wrong_by_timestamps(EPSILON_MS, waits=False)),
        _verdict("commit wait, clocks within 2 ε", wrong_by_timestamps(false_ms, waits=True)),
    ]
    cut = [
        _verdict("wait; counts if all took it in time", wrong_by_cut(waits=True, is_measured=True)),
        _verdict("no wait", wrong_by_cut(waits=False, is_measured=True)),
        _verdict("wait; counts however late", wrong_by_cut(waits=True, is_measured=False)),
    ]
    headings = ("rule", "snapshots with B but not A")
    return Result(
        "Write A in group 1 is answered, and then write B begins in group 2. No snapshot may show "
        "B without A. Spanner's clocks give an interval of ±ε that should contain the true time. "
        "A write is stamped with its end, and is answered only when that time has surely passed: "
        f"the commit wait. Here ε is {EPSILON_MS} ms, and replication takes {REPLICATION_MS} ms. "
        "quorate has no timestamps. A snapshot sends a cut to all groups, each of which then "
        f"holds back its answers for W, here {_WINDOW_MS} ms.",
        [
            Table(
                "Spanner: group 1's clock is ahead, group 2's is behind",
                ("rule", "true time", "clock says", "stamp", "by stamps"),
                examples,
            ),
            Table("Spanner: all clock errors, and pauses between A and B", headings, stamped),
            Bars(
                "The price: each write of a client that waits for its answers",
                [_cost(epsilon_ms) for epsilon_ms in (0, 1, EPSILON_MS, 7, 50)],
            ),
            Table("quorate: all delays of the cut, and pauses between A and B", headings, cut),
        ],
        confirm(
            [row[-1].tone for row in (*examples[1::2], *stamped, *cut)]
            == ["good", "bad", "bad"] * 3,
            "Timestamps give the true order only if every write waits 2 ε, and only if ε is true; "
            "nothing reports a false one. Spanner keeps ε small with GPS and atomic clocks. "
            "quorate has ordinary clocks, so it measures its uncertainty: one client times its "
            "cut, and tries again if that took over W. Groups wait once per snapshot, not once "
            "per write, and no clock need show the right time. In return, it cannot read the past.",
        ),
    )


TRUE_TIME = Experiment("true-time", "Spanner's commit wait, and quorate's cut", _true_time, "SP-1")
