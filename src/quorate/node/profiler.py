"""A sampling CPU profiler for ``serve --profile FILE``.

The timer counts CPU time, so an idle node is not sampled. The output is *folded stacks*, for flame
graph tools and speedscope, and a short table for the log. The overhead is about 0.1 %.

Only the main thread is sampled; samples taken while it waits count as ``other threads``.

Invariant: memory is bounded; stacks beyond ``STACKS_MAX`` distinct ones are counted together.
"""

import signal
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import Final

from quorate.errors import SettingsError

EVERY_SECONDS: Final = 0.005
STACKS_MAX: Final = 50_000
DEPTH_MAX: Final = 64
TOP: Final = 15

_OTHER: Final = ("other stacks",)
_WAITING: Final = ("other threads",)
_LOOP: Final = frozenset({"run_forever", "_run_once", "select", "run", "run_until_complete"})


class Profiler:
    """Counts stacks of the main thread.

    Args:
        path: where ``stop`` writes them; made now, so that a mistake shows at once.

    Raises:
        SettingsError: that file cannot be written.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._stacks: Counter[tuple[str, ...]] = Counter()
        try:
            path.write_text("")
        except OSError as error:
            raise SettingsError(f"--profile {path} cannot be written: {error.strerror}") from None

    def start(self) -> None:
        """Start sampling; call on the main thread."""
        signal.signal(signal.SIGPROF, self.sample)
        signal.setitimer(signal.ITIMER_PROF, EVERY_SECONDS, EVERY_SECONDS)

    def stop(self) -> str:
        """Stop sampling, write the file and return the table."""
        signal.setitimer(signal.ITIMER_PROF, 0.0)
        lines = (f"{';'.join(stack)} {count}\n" for stack, count in self._stacks.most_common())
        self._path.write_text("".join(lines))
        return describe(self._stacks)

    def sample(self, _number: int, frame: FrameType | None) -> None:
        """Record the main thread's stack; the SIGPROF handler."""
        stack: list[str] = []
        while frame is not None and len(stack) < DEPTH_MAX:
            code = frame.f_code
            module = code.co_filename.rpartition("/")[2].removesuffix(".py")
            stack.append(f"{module}.{code.co_qualname}")
            frame = frame.f_back
        found = tuple(reversed(stack))
        if not found or found[-1].rpartition(".")[2] in _LOOP:
            found = _WAITING
        elif found not in self._stacks and len(self._stacks) >= STACKS_MAX:
            found = _OTHER
        self._stacks[found] += 1


def describe(stacks: Counter[tuple[str, ...]]) -> str:
    """Tabulate the top functions with their self and cumulative time."""
    total = sum(stacks.values())
    if not total:
        return "no CPU samples"
    own: Counter[str] = Counter()
    whole: Counter[str] = Counter()
    for stack, count in stacks.items():
        own[stack[-1]] += count
        for name in dict.fromkeys(stack):
            whole[name] += count
    lines = [f"{'own':>6} {'whole':>6}  function ({total} samples)"]
    lines += [
        f"{count / total:6.1%} {whole[name] / total:6.1%}  {name}"
        for name, count in own.most_common(TOP)
    ]
    return "\n".join(lines)
