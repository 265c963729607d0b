"""``python bench`` and ``python tests/faults`` offer only what is there."""

import ast
import subprocess
import sys

import pytest

from support import ROOT

FOLDERS = ("bench", "tests/faults")


def run(folder: str, *words: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / folder), *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize("folder", FOLDERS)
def test_every_command_on_the_list_is_a_file_with_a_main(folder: str) -> None:
    """The overview names nothing that was renamed or removed."""
    done = run(folder)
    assert done.returncode == 0, done.stderr
    names = [line.split()[0] for line in done.stdout.splitlines() if line.startswith("  ")]
    assert len(names) > 5
    for name in names:
        source = (ROOT / folder / f"{name.replace('-', '_')}.py").read_text()
        functions = [node for node in ast.parse(source).body if hasattr(node, "name")]
        assert "main" in [function.name for function in functions], name


@pytest.mark.parametrize("folder", FOLDERS)
def test_an_unknown_command_is_refused_with_the_list(folder: str) -> None:
    """A typing error ends with code 2 and shows what there is."""
    done = run(folder, "mesure")
    assert done.returncode == 2
    assert "there is no 'mesure'" in done.stderr
    assert "usage: " in done.stderr
