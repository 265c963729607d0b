"""Keeps the compiled modules of this installation up to date, by running ``build.py``.

Invariants:
    * the result appears whole or not at all, also after a loss of power
    * running nodes keep the code that they loaded
    * one compilation runs at a time
    * everything temporary, missing tools included, is in one directory that is removed afterwards
"""

import fcntl
import os
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
from collections.abc import Callable
from contextlib import suppress
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path

from quorate.compiling.build import RESULT_NAME, TOOLS, report
from quorate.compiling.sources import COMPILED, PACKAGE, VARIABLE, fits
from quorate.errors import QuorateError
from quorate.platforms import sync_path

RESULT = Path(COMPILED)
POLL_SECONDS = 0.2


class CannotCompile(QuorateError):
    """Compiling failed; nothing was changed."""


def update(is_wanted: Callable[[], bool] = lambda: True, *, wait: bool = True) -> None:
    """Compile unless the result is up to date.

    Args:
        is_wanted: polled; the compilation is abandoned when it returns False.
        wait: whether to wait for another compilation, or to return.

    Raises:
        CannotCompile: the message says what is missing.
    """
    if fits():
        return
    with suppress(OSError):
        RESULT.parent.mkdir(exist_ok=True)
    if not os.access(RESULT.parent, os.W_OK):
        raise CannotCompile(
            f"cannot write to {RESULT.parent}; run this as the user who installed quorate"
        )
    directory = os.open(RESULT.parent, os.O_RDONLY)
    try:
        try:
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if not wait:
                return
            report("waiting for the compilation that is running")
            fcntl.flock(directory, fcntl.LOCK_EX)
        if not fits():
            _compile(is_wanted)
    finally:
        os.close(directory)


def steps(place: Path) -> list[tuple[str, list[str]]]:
    """Description and command of each step that leads to a result in ``place``."""
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]
    advice = "Debian: apt install gcc python3-dev; Fedora: dnf install gcc python3-devel"
    if shutil.which(compiler) is None:
        raise CannotCompile(f"the C compiler {compiler} is missing ({advice}; or set CC)")
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        raise CannotCompile(f"Python's header files are missing ({advice})")
    python = [sys.executable, "-P", "-m"]
    found = [("compiling the request path", [*python, "quorate.compiling.build", str(place)])]
    if missing := [tool for tool in TOOLS if not _is_installed(tool)]:
        if find_spec("pip") is None:
            raise CannotCompile(f"install {shlex.join(missing)} beside quorate, then try again")
        pip = [*python, "pip", "install", "--quiet", "--disable-pip-version-check"]
        fetch = [*pip, "--no-warn-conflicts", "--target", str(place / "tools"), *missing]
        found.insert(0, (f"fetching {' and '.join(missing)} for this build", fetch))
    return found


def _is_installed(tool: str) -> bool:
    name, _, major = tool.partition(">=")
    try:
        return int(metadata.version(name).partition(".")[0]) >= int(major)
    except metadata.PackageNotFoundError:
        return False


def _compile(is_wanted: Callable[[], bool]) -> None:
    place = RESULT.with_name("compiling")
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    path = os.pathsep.join([str(place / "tools"), str(Path(PACKAGE).parent)])
    environment = os.environ | {VARIABLE: "1", "TMPDIR": str(place), "PYTHONPATH": path}
    try:
        for message, command in steps(place):
            report(message)
            code = _run(command, environment, is_wanted)
            if code is None:
                return
            if code:
                raise CannotCompile(f"{message} failed; see the messages above")
        for made in (*(place / RESULT_NAME).rglob("*"), place / RESULT_NAME):
            sync_path(made)
        if RESULT.exists():
            RESULT.rename(place / "old")
        (place / RESULT_NAME).rename(RESULT)
        sync_path(RESULT.parent)
    finally:
        shutil.rmtree(place, ignore_errors=True)


def _run(
    command: list[str], environment: dict[str, str], is_wanted: Callable[[], bool]
) -> int | None:
    """Return the command's exit code, or None after killing it with its children."""
    work = subprocess.Popen(command, env=environment, start_new_session=True)  # noqa: S603
    try:
        while is_wanted():
            with suppress(subprocess.TimeoutExpired):
                return work.wait(POLL_SECONDS)
        return None
    finally:
        if work.poll() is None:
            os.killpg(work.pid, signal.SIGKILL)
            work.wait()
