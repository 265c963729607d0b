"""Installs a wheel without the network, and runs the installed ``quorate`` as a user does."""

import json
import subprocess
import sys
import venv
from importlib import metadata
from pathlib import Path
from typing import Any, Self

import pytest
from packaging.requirements import Requirement

from quorate.compiling.build import manifest
from quorate.compiling.sources import MANIFEST
from support.harness import PATIENCE, SOURCE, Cluster, Node, SteadyCluster, environment, wait_until

_NO_CHECKOUT = {"PYTHONPATH": ""}


def differences(package: Path, sources: Path = SOURCE / "quorate") -> list[str]:
    """The files in which an installed package differs from the sources."""

    def contents(top: Path) -> set[tuple[str, bytes]]:
        files = (path for path in top.rglob("*") if path.is_file())
        return {
            (str(file.relative_to(top)), file.read_bytes())
            for file in files
            if "__pycache__" not in file.parts
            and file.suffix != ".so"
            and file.name not in ("made-of.txt", "commit.txt")  # added by the build
        }

    return sorted({name for name, _ in contents(package) ^ contents(sources)})


def package_in(environment: Path) -> Path:
    """Where quorate is in a virtual environment."""
    return next(environment.glob("lib/python3.*/site-packages")) / "quorate"


def install_wheel(wheel: Path, place: Path) -> None:
    """Make a virtual environment with the wheel and only the dependencies that it declares."""
    venv.create(place, symlinks=True)
    pip = [sys.executable, "-m", "pip", "--python", place / "bin" / "python", "install"]
    options = ["--quiet", "--disable-pip-version-check", "--no-index", "--no-deps"]
    subprocess.run([*pip, *options, wheel], env=environment() | _NO_CHECKOUT, check=True)
    site = package_in(place).parent
    (installed,) = metadata.distributions(path=[str(site)])
    _lend_requirements(installed, site, ("", "tls", "fast"))


def _lend_requirements(needy: metadata.Distribution, site: Path, extras: tuple[str, ...]) -> None:
    """Link the packages of this process's environment that a distribution requires."""
    for required in map(Requirement, needy.requires or ()):
        if required.marker and not any(required.marker.evaluate({"extra": e}) for e in extras):
            continue
        # An extra may be missing here, and then is there too.
        for lent in metadata.distributions(name=required.name):
            for top in {file.parts[0] for file in lent.files or ()} - {"..", "__pycache__"}:
                if not (site / top).exists():
                    (site / top).symlink_to(str(lent.locate_file(top)))
            _lend_requirements(lent, site, ("", *required.extras))


def check_is_current(place: Path) -> None:
    """Fail unless this environment has the checkout's sources, and modules compiled from them."""
    package = package_in(place)
    if changed := differences(package):
        pytest.fail(f"{', '.join(changed[:3])} changed since the build: make wheel", pytrace=False)
    if (package / MANIFEST).read_text() != manifest(SOURCE / "quorate"):
        pytest.fail("the modules were compiled from other sources: make wheel", pytrace=False)


class Installation:
    """Runs programs of a virtual environment in a directory; ends them when it is left."""

    def __init__(self, place: Path, directory: Path) -> None:
        self.environment, self.directory = place, directory
        self._program = str(place / "bin" / "quorate")
        self._options: dict[str, Any] = {"cwd": directory, "env": environment() | _NO_CHECKOUT}
        self._lines: list[str] = []
        self._outputs: dict[subprocess.Popen[bytes], Path] = {}
        self._clusters = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process, output in self._outputs.items():
            process.kill()
            process.wait()
            print(f"---- {process.args}\n{output.read_text()[-3000:]}")

    def __call__(self, *arguments: object, code: int = 0, stdin: str = "") -> str:
        """The output of ``quorate``, which must exit with this code."""
        return self._run(self._command(arguments), code, stdin)

    def json(self, *arguments: object, code: int = 0) -> Any:
        """The same with ``--json``, decoded."""
        return json.loads(self(*arguments, "--json", code=code))

    def script(self, node: Node, lines: str) -> list[Any]:
        """The answers of ``quorate shell`` to a script."""
        self._lines += [f"shell {line}" for line in lines.splitlines()]
        output = self("shell", "--servers", node.server, "--json", stdin=lines)
        return [json.loads(line) for line in output.splitlines()]

    def python(self, program: str) -> str:
        """The output of a Python program."""
        return self._run([str(self.environment / "bin" / "python"), "-c", program], 0, "")

    def spawn(self, *arguments: object) -> subprocess.Popen[bytes]:
        """Start ``quorate`` in the background."""
        output = self.directory / f"output-{len(self._outputs)}"
        with output.open("wb") as file:
            streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            process = subprocess.Popen(self._command(arguments), **streams, **self._options)
        self._outputs[process] = output
        return process

    def wait_for(self, process: subprocess.Popen[bytes], text: str) -> None:
        """Wait until a command in the background has printed this."""
        wait_until(lambda: text in self._outputs[process].read_text(), PATIENCE, text)

    def cluster(self, size: int, *options: str) -> Cluster:
        """A new cluster, for ``start``."""
        self._clusters += 1
        return SteadyCluster(self.directory / f"cluster-{self._clusters}", size, options)

    def start(self, cluster: Cluster) -> list[Node]:
        """Start the nodes that are down, from this installation; all must be compiled."""
        self._lines.append("serve")
        for node in cluster.nodes.values():
            node.program, node.environ = [self._program], dict(_NO_CHECKOUT)
        cluster.start(PATIENCE)
        for node in cluster.nodes.values():
            assert 'compiled="yes"' in self.page(node, "/metrics")
        return list(cluster.nodes.values())

    @staticmethod
    def page(node: Node, path: str) -> str:
        """The body of an admin page, which must exist."""
        code, body = wait_until(lambda: node.page(path), PATIENCE, f"{path} is answered")
        assert code == 200, body
        return str(body)

    def has_run(self, command: str) -> bool:
        """Whether a command line so far began with this command and has its subcommand."""
        first, *rest = command.split()
        lines = map(str.split, self._lines)
        return any(arguments[0] == first and set(rest) <= set(arguments) for arguments in lines)

    def _command(self, arguments: tuple[object, ...]) -> list[str]:
        self._lines.append(" ".join(map(str, arguments)))
        return [self._program, *map(str, arguments)]

    def _run(self, command: list[str], code: int, stdin: str) -> str:
        done = subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=4 * PATIENCE,  # simulations are bound by CPU
            check=False,
            **self._options,
        )
        report = f"{command}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
        assert done.returncode == code, report
        # An uncaught exception exits with 1, which is also a regular result.
        assert "Traceback (most recent" not in done.stderr, report
        return done.stdout
