"""``quorate check``: check recorded histories for linearizability.

Reads the files, enforces time and memory limits, and prints. ``checking/`` has the parsers, models,
search and rendering.
"""

import gc
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
lazy import resource

import click

from quorate.checking.explain import explain
from quorate.checking.history import History
from quorate.checking.initial_value import initial_value_hint
from quorate.checking.linearizability import AUTO, SEARCHES, check
from quorate.checking.model import Model
from quorate.checking.models import MODEL_NAMES, model_named
from quorate.checking.pace import LimitReached, Pace
from quorate.checking.reading import FILE_BYTES_MAX, TOO_LARGE, model_for, read_history
from quorate.checking.timeline import render_timeline
from quorate.checking.verdict import Answer, Budget, Verdict
from quorate.cli.common.columns import Cell, Painted, print_table
from quorate.cli.common.live import Live
from quorate.cli.common.options import FILE, json_option, naming, print_json
from quorate.errors import BadInput, UsageError
from quorate.node.settings.units import parse_duration_ms, parse_size_bytes
from quorate.platforms import IS_POSIX
from quorate.user_files import read_at_most

_TIMEOUT_DEFAULT = "60s"
_MEMORY_DEFAULT = "2GiB"
_MEMORY_POLL_S = 0.02
_FREED_BYTES_PER_S = 512 << 20  # freeing a long history takes time, which counts towards --timeout
_PARAMETERS = (
    "\nsemaphore:N has N permits, 2 by default; register:V, cas-register:V and multi-register:V\n"
    "start with the value V, empty by default; counter:N starts with N."
)
_UNUSABLE = "unusable"
_EXIT_CODES: Final = {
    Answer.LINEARIZABLE.value: 0,
    Answer.NOT_LINEARIZABLE.value: 1,
    _UNUSABLE: 2,
    Answer.UNDECIDED.value: 3,
}
_WORST_FIRST: Final = (1, 2, 3, 0)
_STYLES: Final = {0: "green", 1: "red", 2: "red", 3: "yellow"}


@dataclass(slots=True)
class Checked:
    """The result for one file; ``verdict`` is None if the file was unusable."""

    source: str
    seconds: float = 0.0
    history: History | None = None
    model: Model | None = None
    verdict: Verdict | None = None
    limit: str = ""
    hint: str = ""
    error: BadInput | None = None

    @property
    def answer(self) -> str:
        """The verdict in a word."""
        return _UNUSABLE if self.verdict is None else self.verdict.answer.value

    @property
    def exit_code(self) -> int:
        """0 linearizable, 1 not, 2 unusable, 3 undecided."""
        return _EXIT_CODES[self.answer]


@dataclass(frozen=True, slots=True)
class Limits:
    """Resource limits per file; None: no limit."""

    timeout_ms: int | None
    memory_bytes: int | None
    configurations: int | None


class LimitMonitor:
    """Polled by the search: enforces the limits and shows progress on a terminal."""

    def __init__(self, source: str, limits: Limits) -> None:
        self._source = source
        self._limits = limits
        self._started = time.monotonic()
        self._shown = self._started
        self._memory_due = self._started
        self._memory = self._memory_before = memory_bytes()
        self._live = Live()
        self.limit = ""

    def is_over(self) -> bool:
        """Whether a limit is reached; ``limit`` then says which."""
        now = time.monotonic()
        limits = self._limits
        if self.limit:
            return True
        if now >= self._memory_due:
            self._memory, self._memory_due = memory_bytes(), now + _MEMORY_POLL_S
        ends = now + max(0, self._memory - self._memory_before) / _FREED_BYTES_PER_S
        if limits.timeout_ms is not None and (ends - self._started) * 1000 > limits.timeout_ms:
            self.limit = f"--timeout {limits.timeout_ms / 1000:g}s"
        elif limits.memory_bytes is not None and self._memory > limits.memory_bytes:
            self.limit = f"--memory {limits.memory_bytes / (1 << 20):g}MiB"
        if self._live.is_on and now - self._shown >= 1:
            self._shown = now
            used = memory_bytes() >> 20
            self._live.show(f"checking {self._source}: {now - self._started:.0f} s, {used} MiB")
        return bool(self.limit)

    def close(self) -> None:
        """Erase the progress line."""
        self._live.show()


_BLOCK_BYTES: Final = 128


def memory_bytes() -> int:
    """This process's resident memory; its peak where the current value is unavailable."""
    if not IS_POSIX:  # an estimate: a search fills the memory with small objects
        return sys.getallocatedblocks() * _BLOCK_BYTES
    try:
        pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
    except OSError, ValueError, IndexError:
        used = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return used if sys.platform == "darwin" else used * 1024
    return pages * resource.getpagesize()


@contextmanager
def _without_collections() -> Iterator[None]:
    """Suspend the garbage collector: a check makes no cycles, and a pass can take seconds."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        # Moves the new objects to the oldest generation without traversing them.
        gc.freeze()
        gc.unfreeze()
        if was_enabled:
            gc.enable()


@_without_collections()
def check_file(
    path: str, model_name: str, search: str, limits: Limits, *, trusts_lines: bool = False
) -> Checked:
    """Read and check one file; a bad file is reported in the result, not raised."""
    source = "stdin" if path == "-" else path
    started = time.perf_counter()
    checked = Checked(source)
    monitor = LimitMonitor(source, limits)
    try:
        checked.history = read_history(
            _read(path, source), source, Pace(monitor.is_over), trusts_lines=trusts_lines
        )
        checked.model = model_for(checked.history, model_name)
        budget = Budget(limits.configurations or sys.maxsize, monitor.is_over)
        checked.verdict = check(checked.history, checked.model, budget=budget, search=search)
        checked.limit = monitor.limit or f"--configurations {budget.configurations_max}"
        if (found := checked.verdict.counterexample) is not None:
            checked.hint = initial_value_hint(checked.history, checked.model, found.key)
    except LimitReached:
        checked.history = History([], notes=("the file was not read to its end",))
        checked.model = model_for(checked.history, model_name)
        checked.verdict = Verdict(Answer.UNDECIDED, model_name or "unknown", 0, 0, 0, search)
        checked.limit = monitor.limit
    except BadInput as error:
        checked.error = error
    finally:
        monitor.close()
    checked.seconds = time.perf_counter() - started
    return checked


def _read(path: str, source: str) -> bytes:
    try:
        if path == "-":
            data = read_at_most(sys.stdin.buffer, FILE_BYTES_MAX)
        else:
            with Path(path).open("rb") as file:
                data = read_at_most(file, FILE_BYTES_MAX)
    except IsADirectoryError:
        raise BadInput(source, 0, "a directory; name the history files inside it") from None
    except OSError as error:
        raise BadInput(source, 0, f"cannot be read: {error.strerror}") from None
    if data is None:
        raise BadInput(source, 0, TOO_LARGE)
    return data


# ---- what is printed ----------------------------------------------------------------------------


def as_object(checked: Checked) -> dict[str, Any]:
    """One file for ``--json``."""
    fields: dict[str, Any] = {"file": checked.source, "answer": checked.answer}
    if checked.error is not None:
        return fields | {"line": checked.error.line, "reason": str(checked.error)}
    history, model, verdict = checked.history, checked.model, checked.verdict
    assert history is not None and model is not None and verdict is not None
    fields |= {
        "model": verdict.model,
        "operations": verdict.operations,
        "failed": history.failed,
        "unknown": sum(operation.is_unknown for operation in history.operations),
        "objects": verdict.partitions,
        "configurations": verdict.configurations,
        "search": verdict.search,
        "seconds": round(checked.seconds, 6),
        "notes": list(history.notes),
    }
    if checked.hint:
        fields["hint"] = checked.hint
    if verdict.answer is Answer.UNDECIDED:
        fields |= {"limit": checked.limit, "undecided": [_plain(key) for key in verdict.undecided]}
    found = verdict.counterexample
    if found is not None:
        fields["counterexample"] = {
            "object": _plain(found.key),
            "before": found.before,
            "excerpt": found.is_excerpt,
            "operations": [_operation(it, model) for it in found.operations],
            "longest": [_operation(it, model) | {"state": state} for it, state in found.longest],
            "stuck": [_operation(it, model) | {"reason": why} for it, why in found.stuck],
        }
    return fields


def _operation(operation: Any, model: Model) -> dict[str, Any]:
    return {
        "process": operation.process,
        "line": operation.line,
        "words": model.describe_operation(operation),
        "unknown": operation.is_unknown,
    }


def _plain(value: Any) -> Any:
    return value if isinstance(value, (str, int, float, type(None))) else str(value)


def statistics(checked: Checked) -> str:
    """The statistics of a check, in one line."""
    history, verdict = checked.history, checked.verdict
    assert history is not None and verdict is not None
    parts = [f"model {verdict.model}", _count(verdict.operations, "operation")]
    if verdict.partitions != 1:
        parts[1] += f" on {_count(verdict.partitions, 'object')}"
    if history.failed:
        parts.append(f"{_count(history.failed, 'failed one')} left out")
    unknown = sum(operation.is_unknown for operation in history.operations)
    if unknown:
        parts.append(f"{unknown:,} of unknown outcome")
    parts.append(f"{_count(verdict.configurations, 'configuration')} visited {verdict.search}")
    return ", ".join(parts) + f"; {checked.seconds:.2f} s"


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _show_one(checked: Checked) -> None:
    verdict, model = checked.verdict, checked.model
    if verdict is None or model is None:
        return
    answer = click.style(checked.answer, fg=_STYLES[checked.exit_code], bold=True)
    click.echo(f"{checked.source}: {answer}")
    click.echo(statistics(checked))
    if not verdict.operations and verdict.answer is Answer.LINEARIZABLE:
        click.echo("no operation happened, so this history proves nothing")
    if verdict.answer is Answer.UNDECIDED:
        keys = [str(key) for key in verdict.undecided if key is not None]
        names = ", ".join(keys[:5]) + (", ..." if len(keys) > 5 else "")
        about = f" on {_count(len(keys), 'object')} ({names})" if keys else ""
        click.echo(f"gave up{about} at {checked.limit}; a higher limit may decide it")
    if verdict.counterexample is not None:
        click.echo()
        click.echo(explain(verdict.counterexample, model, ascii_only=not _can_draw()), nl=False)


def _can_draw() -> bool:
    try:
        "├─┤".encode(sys.stdout.encoding or "ascii")
    except UnicodeEncodeError, LookupError:
        return False
    return True


def _show_many(all_checked: list[Checked]) -> None:
    numbers = ("operations", "objects", "configurations", "seconds")
    rows = []
    for checked in all_checked:
        row: list[Cell] = [checked.source, Painted(checked.answer, _STYLES[checked.exit_code])]
        if (verdict := checked.verdict) is not None:
            sizes = (verdict.operations, verdict.partitions, verdict.configurations)
            row += [verdict.model, *(f"{size:,}" for size in sizes), f"{checked.seconds:.2f}"]
        rows.append(row)
    print_table(("file", "verdict", "model", *numbers), rows, right=numbers)
    counts = {answer: sum(it.answer == answer for it in all_checked) for answer in _EXIT_CODES}
    summary = ", ".join(f"{number} {answer}" for answer, number in counts.items() if number)
    click.echo(f"{len(all_checked)} histories: {summary}")
    if counts[Answer.NOT_LINEARIZABLE.value]:
        click.echo("to see why one is not, check it alone")


def _show_models() -> None:
    for name in MODEL_NAMES:
        model = model_named(name)
        click.echo(click.style(name, bold=True))
        width = max(len(function) for function in model.functions)
        for function, meaning in model.functions.items():
            click.echo(f"  {function:<{width}}  {meaning}")
    click.echo(_PARAMETERS)


# ---- the command --------------------------------------------------------------------------------

_HELP = """Check whether recorded histories are linearizable.

FILE is a history: JSONL as quorate writes it, EDN as Jepsen and Knossos do, or Jepsen's text
log of a register; the format is detected from the content. "-" is standard input. If no order of
the operations explains every result, the shortest failing part of the history is drawn, with the
reason.

\b
  quorate check history.jsonl
  quorate check history.edn --model cas-register --html why.html
  quorate check runs/*.jsonl --json

\b
Exit codes:
  0  linearizable
  1  not linearizable
  2  usage error or unusable file (the message names file and line)
  3  undecided: a limit ended the search first
With several files: the first of 1, 2, 3, 0 that occurs.
"""


@click.command("check", help=_HELP)
@click.argument("files", metavar="FILE...", nargs=-1)
@click.option("--model", "model_name", default="", metavar="NAME", help="Model to check "
              "against, such as lock or semaphore:3; default: named in the file or inferred from "
              "its functions.")  # fmt: skip
@click.option("--models", "list_models", is_flag=True, help="List the models and their functions.")
@click.option("--html", "page", type=FILE, metavar="PAGE",
              help="Also write the verdict as a self-contained page.")  # fmt: skip
@json_option
@click.option("--search", type=click.Choice([AUTO, *SEARCHES]), default=AUTO, show_default=True,
              help="Search algorithm; auto runs both if one is slow.")  # fmt: skip
@click.option("--order", type=click.Choice(["time", "lines"]), default="time", show_default=True,
              help="What decides if timestamps contradict the order of lines.")  # fmt: skip
@click.option("--timeout", metavar="TIME", help="Give up on a file after this time.  "
              f"[default: {_TIMEOUT_DEFAULT}]")  # fmt: skip
@click.option("--memory", metavar="SIZE", help="Give up at this much resident memory.  "
              f"[default: {_MEMORY_DEFAULT}]")  # fmt: skip
@click.option("--configurations", type=click.IntRange(1), metavar="N", help="Give up after this "
              "many search steps; unlike time and memory, this is reproducible. Without "
              "--timeout and --memory, it replaces them.")  # fmt: skip
def command(
    files: tuple[str, ...],
    model_name: str,
    list_models: bool,
    page: Path | None,
    as_json: bool,
    search: str,
    order: str,
    timeout: str | None,
    memory: str | None,
    configurations: int | None,
) -> None:
    """Check every file, print, and exit with what was found."""
    if list_models:
        _show_models()
        return
    if not files:
        raise click.UsageError("name a history: quorate check FILE (or - for standard input)")
    if page is not None and len(files) > 1:
        raise UsageError("--html writes the page of one history; name one FILE")
    if model_name:
        model_named(model_name)
    limits = _limits(timeout, memory, configurations)
    all_checked = []
    for path in files:
        checked = check_file(path, model_name, search, limits, trusts_lines=order == "lines")
        all_checked.append(checked)
        if checked.error is not None:
            click.echo(f"quorate: {checked.error}", err=True)
        elif checked.history is not None and not as_json:
            for note in checked.history.notes:
                click.echo(f"quorate: {checked.source}: note: {note}", err=True)
    if as_json:
        code = _worst(all_checked)
        histories = [as_object(checked) for checked in all_checked]
        print_json({"exit_code": code, "histories": histories})
    elif len(all_checked) == 1:
        _show_one(all_checked[0])
    else:
        _show_many(all_checked)
    for checked in all_checked:
        if checked.hint and not as_json:
            click.echo(f"quorate: {checked.source}: hint: {checked.hint}", err=True)
    if page is not None:
        _write_page(page, all_checked[0], is_quiet=as_json)
    raise SystemExit(_worst(all_checked))


def _limits(timeout: str | None, memory: str | None, configurations: int | None) -> Limits:
    """Limits as given; a number of configurations alone switches the defaults off."""
    if configurations is None:
        timeout, memory = timeout or _TIMEOUT_DEFAULT, memory or _MEMORY_DEFAULT
    with naming("--timeout"):
        timeout_ms = None if timeout is None else parse_duration_ms(timeout)
    with naming("--memory"):
        memory_max = None if memory is None else parse_size_bytes(memory)
    return Limits(timeout_ms, memory_max, configurations)


def _worst(all_checked: list[Checked]) -> int:
    codes = {checked.exit_code for checked in all_checked}
    return next(code for code in _WORST_FIRST if code in codes)


def _write_page(page: Path, checked: Checked, *, is_quiet: bool) -> None:
    if checked.verdict is None or checked.model is None:
        return
    try:
        text = render_timeline(checked.verdict, checked.model, checked.source)
        page.write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(f"--html {page}: cannot be written: {error.strerror}") from None
    if not is_quiet:
        click.echo(f"\nwritten: {page}")
