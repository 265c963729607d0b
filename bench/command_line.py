"""Shared by ``bench/`` and ``tests/faults``: argument parsing, cluster set-up, progress output."""

import argparse
import importlib
import math
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import machine
import page
import plots
import report
from results import Results
from run_load import scratch, warm_up
from systems import ROOT, SYSTEMS, Quorate, System, installed

IDLE_SECONDS_MAX = 60.0
LINE_SECONDS = 15.0


def dispatch(folder: str, commands: dict[str, str], notes: str, prefix: str = "") -> int:
    """Run the command that was named: a module with a ``main``; without a name list them all.

    ``prefix`` names the package of these modules, such as ``faults.``.
    """
    name = sys.argv[1] if len(sys.argv) > 1 else "--help"
    lines = [f"usage: python {folder} COMMAND [options]     (details: COMMAND --help)", ""]
    lines += [f"  {name:17} {summary}" for name, summary in commands.items()]
    overview = "\n".join([*lines, "", notes])
    if name in ("-h", "--help"):
        print(overview)
        return 0
    if name not in commands:
        print(f"there is no {name!r}\n\n{overview}", file=sys.stderr)
        return 2
    sys.argv = [f"{folder} {name}", *sys.argv[2:]]
    try:
        command = importlib.import_module(prefix + name.replace("-", "_"))
    except ModuleNotFoundError as error:
        if error.name != "kazoo":
            raise
        print(f"{name} needs kazoo: pip install -e '.[test]'", file=sys.stderr)
        return 1
    return command.main() or 0


# ---- arguments ----------------------------------------------------------------------------------


def parser(description: str | None) -> argparse.ArgumentParser:
    """A parser whose ``--help`` starts with the command's module docstring."""
    made = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    text = "where nodes store their data: the disk that is measured (default: the checkout's)"
    made.add_argument("--dir", type=Path, default=scratch(), help=text)
    return made


def names(known: Collection[str]) -> Callable[[str], list[str]]:
    """An argparse type: a comma-separated subset of these names."""

    def parse(text: str) -> list[str]:
        wanted = text.split(",")
        if unknown := [name for name in wanted if name not in known]:
            raise argparse.ArgumentTypeError(f"no {unknown[0]!r}; there are {', '.join(known)}")
        return wanted

    return parse


def checkout(text: str) -> Path:
    """An argparse type: the directory of a checkout."""
    path = Path(text).resolve()
    if not (path / "src" / "quorate").is_dir():
        raise argparse.ArgumentTypeError(f"{text} is not a checkout of quorate")
    return path


def positive(kind: Callable[[str], float]) -> Callable[[str], float]:
    """An argparse type: a number above 0."""

    def number(text: str) -> float:
        if not kind(text) > 0:
            raise argparse.ArgumentTypeError(f"{text} is not above 0")
        return kind(text)

    return number


def comparison(
    description: str | None, systems: Iterable[str] = SYSTEMS
) -> argparse.ArgumentParser:
    """A parser for benchmarks whose results can be saved; ``systems`` is the default selection."""
    made = parser(description)
    add = made.add_argument
    known, default = ",".join(SYSTEMS), list(systems)
    text = f"systems, of {known} (default: {','.join(default)})"
    add("--only", type=names(SYSTEMS), dest="systems", default=default, metavar="A,B", help=text)
    add("--json", action="store_true", help="print lines of JSON instead of tables")
    add("--save", action="store_true", help="save to bench/results; update the pages")
    add("--anyway", action="store_true", help="--save even if the machine is busy")
    add("--checkout", type=checkout, default=ROOT, help="measure the quorate of another checkout")
    return made


def in_virtual_time(description: str | None, seeds: int) -> argparse.ArgumentParser:
    """A parser for simulated benchmarks. The head of their results has a ``model``, in words."""
    made = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = made.add_argument
    add("--seeds", type=positive(int), default=seeds, help="runs of each (default: %(default)s)")
    add("--json", action="store_true", help="print lines of JSON instead of tables")
    add("--save", action="store_true", help="save to bench/results; update the pages")
    return made


def side_by_side(
    description: str | None, systems: Iterable[str] = SYSTEMS
) -> argparse.ArgumentParser:
    """A parser for comparisons that keep all clusters up, and use ``turns``."""
    made = comparison(description, systems)
    add = made.add_argument
    add("--rotations", type=positive(int), default=3)
    text = "limit each system's warm-up to so many seconds; this is unfair to ZooKeeper"
    add("--warmup", type=positive(float), default=math.inf, help=text)
    return made


# ---- results ------------------------------------------------------------------------------------


def begin(args: argparse.Namespace, subject: str, **facts: Any) -> Results:
    """Leave out systems that are not installed, refuse a disk in memory, note where this runs."""
    if args.save and args.checkout != ROOT:
        raise SystemExit("the pages show this checkout: use --json in place of --save")
    Quorate.checkout = args.checkout
    if args.save:
        plots.require()  # the page is written with its plots
    versions = installed(args.systems)
    args.systems = list(versions)
    if not versions:
        raise SystemExit("nothing to measure")
    if machine.file_system(args.dir) in machine.MEMORY_FILE_SYSTEMS:
        raise SystemExit(f"{args.dir} is in memory, where fsync is free: set --dir to a disk")
    busy = wait_until_idle(must=args.save and not args.anyway)
    titles = {SYSTEMS[name].title: version for name, version in versions.items()}
    return Results.begin(subject, titles, args.dir, busy_before=round(busy, 3), **facts)


def finish(args: argparse.Namespace, results: Results) -> None:
    """Print what was measured, and save it if that was asked for."""
    if args.json:
        print(results.lines(), end="")
    else:
        for table in report.tables(results) + report.goal_tables(results):
            print(f"\n{table.text()}")
        print("", *report.circumstances(results), sep="\n")
    if args.save:
        print(f"wrote {results.save()}", file=sys.stderr)
        page.write()


def wait_until_idle(*, must: bool) -> float:
    """Return the busy share of the machine; ``must``: wait until it is small, or give up."""
    begin = time.monotonic()
    while (busy := machine.busy_share()) > report.NOISE_MAX:
        if not must:
            print(f"{busy:.0%} of the machine is busy with other things", file=sys.stderr)
            break
        if time.monotonic() - begin > IDLE_SECONDS_MAX:
            raise SystemExit(f"{busy:.0%} of the machine is busy: wait, or pass --anyway")
    return busy


# ---- clusters -----------------------------------------------------------------------------------


def turns[T](each: Sequence[T], count: int) -> Iterator[tuple[int, T]]:
    """Each in every rotation, in alternating order to cancel out drift."""
    for rotation in range(1, count + 1):
        for one in each if rotation % 2 else reversed(each):
            yield rotation, one


def rotations(args: argparse.Namespace) -> Iterator[tuple[int, str]]:
    """The turns of the systems, by name."""
    return turns(args.systems, args.rotations)


@contextmanager
def cluster(
    name: str, directory: Path, size: int = 3, options: Iterable[str] = ()
) -> Iterator[System]:
    """New nodes of a system, not started; they and their data are gone at the end."""
    with (
        tempfile.TemporaryDirectory(prefix=f"{name}-", dir=directory) as place,
        SYSTEMS[name](Path(place), size, options) as system,
    ):
        yield system


@contextmanager
def warm_clusters(args: argparse.Namespace, keys: int) -> Iterator[dict[str, System]]:
    """A cluster of each system, all up at once, with a tree of ``keys``."""
    with ExitStack() as stack:
        systems = {}
        for name in args.systems:
            system = systems[name] = stack.enter_context(cluster(name, args.dir))
            for number in system.numbers:
                system.spawn(number)
        for system in systems.values():
            system.wait_serving()
            system.wait_settled()
        for system in systems.values():
            print(f"warming up {system.title}", file=sys.stderr)
            warm_up(system, keys, args.warmup)
        yield systems


def wait_calm(systems: Iterable[System]) -> None:
    """Keep the work that one turn left behind out of the next."""
    machine.wait_calm([pid for system in systems for pid in system.pids])


class Progress:
    """What is measured now and how long all will take; one line on standard error.

    It is rewritten in a terminal; elsewhere a new one comes now and then.
    """

    def __init__(self, steps: int, seconds: float) -> None:
        self._steps, self._seconds = steps, seconds
        self._done = 0
        self._begin = time.monotonic()
        self._printed_at = 0.0
        self._is_terminal = sys.stderr.isatty()

    def step(self, title: str) -> None:
        """The next step begins."""
        now = time.monotonic()
        spent = now - self._begin
        share = self._done / self._steps
        # The estimate moves from the planned time to the measured one as steps are done.
        total = self._seconds * (1 - share) + spent
        left = total * (1 - share)
        self._done += 1
        line = f"{self._done}/{self._steps}, {left / 60:.0f} min left: {title}"
        if self._is_terminal:
            print(f"\r\x1b[K{line}", end="", file=sys.stderr, flush=True)
        elif now - self._printed_at > LINE_SECONDS:
            self._printed_at = now
            print(line, file=sys.stderr, flush=True)

    def done(self) -> None:
        """Clear the terminal's line."""
        if self._is_terminal:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
