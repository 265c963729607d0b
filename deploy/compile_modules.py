"""Compiles the modules on the request path into a checkout's ``build/compiled``.

    python deploy/compile_modules.py               now, which takes a minute or two
    python deploy/compile_modules.py --beside PID  at low priority, while the process PID runs

The result is installed atomically, and is ignored if a source changes during or after the build
(``src/quorate/sources.py``). One compilation runs at a time: a second one waits for the first, or
exits if started with ``--beside``.

``--beside`` returns at once, and compiles only if there is no earlier build. After an edit, nodes
run the sources until ``make compiled``.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from quorate.sources import COMPILED, MANIFEST, fits

ROOT = Path(__file__).resolve().parents[1]
RESULT = Path(COMPILED)
MAKING = RESULT.with_name("compiling")
"""Holds everything temporary, so that nothing is left elsewhere when a compilation is killed."""
LOG = RESULT.with_name("compiling.log")
COMMAND = [
    *(sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"),
    *("--no-deps", "--target", str(MAKING / "result"), str(ROOT)),
]
POLL_SECONDS = 0.2
ADVICE = """\
The modules cannot be compiled here, so nodes run the sources, which uses 50 % more CPU.
Compiling needs gcc and Python's headers (Debian: apt install gcc python3-dev); then: make compiled
"""


def is_current() -> bool:
    """Whether the build is up to date with the sources and the build hook."""
    made_of = RESULT / "quorate" / MANIFEST
    return fits() and made_of.stat().st_mtime > (ROOT / "hatch_build.py").stat().st_mtime


def lock(*, wait: bool) -> bool:
    """Take the build lock until exit; return False if it is held and ``wait`` is False."""
    RESULT.parent.mkdir(exist_ok=True)
    directory = os.open(RESULT.parent, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        if wait:
            print("waiting for the compilation that is running", flush=True)
            fcntl.flock(directory, fcntl.LOCK_EX)
        return wait
    return True


def compile_while(is_wanted: Callable[[], bool]) -> None:
    """Compile, and stop as soon as it is not wanted any more."""
    shutil.rmtree(MAKING, ignore_errors=True)
    MAKING.mkdir()
    environment = os.environ | {"HATCH_BUILD_HOOK_ENABLE_CUSTOM": "true", "TMPDIR": str(MAKING)}
    work = subprocess.Popen(COMMAND, env=environment, start_new_session=True)
    try:
        while work.poll() is None and is_wanted():
            time.sleep(POLL_SECONDS)
    finally:
        if work.poll() is None:
            os.killpg(work.pid, signal.SIGKILL)
            work.wait()
        elif work.returncode == 0:
            shutil.rmtree(RESULT, ignore_errors=True)
            (MAKING / "result").rename(RESULT)
        else:
            print(ADVICE, end="", file=sys.stderr)
            RESULT.mkdir(exist_ok=True)  # so that it is not tried at each start
        shutil.rmtree(MAKING, ignore_errors=True)


def is_running(pid: int) -> bool:
    """Whether there is such a process."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def begin_beside(pid: str) -> None:
    """Compile in the background if never tried before; else print why nodes run the sources."""
    if not RESULT.exists():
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
    elif not any(RESULT.iterdir()):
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
            if lock(wait=False):
                compile_while(lambda: is_running(int(pid)))
        case _:
            if not is_current() and lock(wait=True) and not is_current():
                print("compiling the modules on the request path: a minute or two", flush=True)
                compile_while(lambda: True)


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(130)
