"""Runs the command lines of a page in a copy of its example."""

import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from faults.guide.stage import Program
from support import ROOT
from support.harness import PATIENCE, environment, wait_until


class Programs(ExitStack):
    """A context manager: everything that it has started is dead at the end."""

    def __init__(self, page: str, example: str, directory: Path, **environ: str) -> None:
        super().__init__()
        self._page = (ROOT / "docs" / page).read_text(encoding="utf-8")
        self.home = shutil.copytree(ROOT / "examples" / example, directory / example)
        self.environ = environment() | environ | {"PYTHONUNBUFFERED": "1"}
        self._log = directory / "programs.log"
        self._log.touch()

    @property
    def log(self) -> str:
        """What the started programs have written."""
        return self._log.read_text(errors="replace")

    def shown(self, line: str) -> list[str]:
        """A command of a Python package, which the page must show, for this interpreter."""
        assert line in self._page
        name, *arguments = shlex.split(line)
        return [sys.executable, *(() if name == "python" else ("-m", name)), *arguments]

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        with self._log.open("ab") as log:
            process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *command],  # ends with a test run that is killed
                env=self.environ,
                cwd=self.home,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.callback(Program(command, process=process).kill)
        return process

    def run(self, line: str) -> str:
        """Run a command of the page, which must succeed; return its output."""
        done = subprocess.run(
            self.shown(line),
            env=self.environ,
            cwd=self.home,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def wait(self, condition, what: str):
        try:
            return wait_until(condition, PATIENCE, what, 0.05)
        except Exception as error:
            error.add_note(self.log[-5000:])
            raise
