"""Programs that use the client are clean under the strict modes of mypy and pyright."""

import json
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from support import ROOT

pytestmark = pytest.mark.process

PROGRAMS = [
    *sorted((ROOT / "examples").glob("*.py")),
    *(ROOT / "examples" / "shop" / f"{name}.py" for name in ("customer", "providers", "shop")),
    *sorted(Path(__file__).parent.glob("typed_*.py")),
]


def output_of(*command: str | Path) -> str:
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=580, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_mypy_accepts_the_programs(tmp_path: Path) -> None:
    """And infers the types that they assert."""
    if (ROOT / ".mypy_cache").is_dir():  # `make types` has analysed the package already
        shutil.copytree(ROOT / ".mypy_cache", tmp_path, dirs_exist_ok=True)
    out = output_of(sys.executable, "-m", "mypy", "--strict", "--cache-dir", tmp_path, *PROGRAMS)
    assert f"no issues found in {len(PROGRAMS)} source files" in out


def test_pyright_accepts_the_programs_and_the_client(tmp_path: Path) -> None:
    """The programs in strict mode, the client's own code in standard mode."""
    package, node = find_spec("pyright"), shutil.which("node")
    if package is None or node is None:
        pytest.skip("needs the pyright package and node")
    (tmp_path / "programs").mkdir()
    for program in PROGRAMS:
        shutil.copy(program, tmp_path / "programs")
    shutil.copytree(ROOT / "src" / "quorate", tmp_path / "quorate")
    settings = {"include": ["programs", "quorate/client"], "strict": ["programs"]}
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings), encoding="utf-8")
    # The package's own launcher would look for updates on the network.
    script = Path(package.origin).parent / "dist" / "index.js"
    out = output_of(node, script, "--outputjson", "--pythonpath", sys.executable, "-p", tmp_path)
    report = json.loads(out)
    assert report["generalDiagnostics"] == []
    assert report["summary"]["filesAnalyzed"] > len(PROGRAMS)
