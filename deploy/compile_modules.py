"""``quorate compile`` for the Makefile, which must also work where there is no C compiler.

    python deploy/compile_modules.py               now, which takes a few minutes
    python deploy/compile_modules.py --beside PID  at low priority, while the process PID runs

``--beside`` returns at once, and compiles only if there is no earlier build. After an edit, nodes
run the sources until ``make compiled``.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from quorate.compiling import cache
from quorate.compiling.sources import fits

ROOT = Path(__file__).resolve().parents[1]
LOG = cache.RESULT.with_name("compiling.log")


def compile_while(is_wanted: Callable[[], bool], *, wait: bool) -> None:
    """Compile; a failure is reported and remembered, so that not every start tries again."""
    try:
        cache.update(is_wanted, wait=wait)
    except cache.CannotCompile as error:
        print(f"nodes run the sources: {error}", file=sys.stderr)
        cache.RESULT.mkdir(parents=True, exist_ok=True)


def is_running(pid: int) -> bool:
    """Whether there is such a process."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def begin_beside(pid: str) -> None:
    """Compile in the background if never tried before; else print why nodes run the sources."""
    if not cache.RESULT.exists():
        print("nodes run the sources; modules are compiled meanwhile, for the next start")
        LOG.parent.mkdir(exist_ok=True)
        with LOG.open("wb") as log:
            subprocess.Popen(
                [sys.executable, __file__, "--while", pid],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # Ctrl-C is for the cluster
            )
    elif not any(cache.RESULT.iterdir()):
        print(f"nodes run the sources: compiling failed, see {LOG.relative_to(ROOT)}")
    elif not fits():
        print("nodes run the sources, which have changed since `make compiled`")


def main(arguments: list[str]) -> None:
    """Compile now, or beside another process."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    match arguments:
        case ["--beside", pid]:
            begin_beside(pid)
        case ["--while", pid]:
            os.nice(19)
            compile_while(lambda: is_running(int(pid)), wait=False)
        case _:
            compile_while(lambda: True, wait=True)


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(130)
