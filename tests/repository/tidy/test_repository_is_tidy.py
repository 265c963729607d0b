"""Every rule of the house, run over the repository as it stands.

What each rule wants and why stands in ``determinism.py`` and ``style.py``; that each can fail, in
``test_rules_can_fail.py``.
"""

import os
from collections.abc import Callable

import pytest

from support import ROOT
from support.tidy import determinism, style
from support.tidy.source import Finding, Source, python_sources, tracked_files

RULES: list[Callable[[Source], list[Finding]]] = [
    determinism.banned_imports,
    determinism.identity_and_hash,
    determinism.floats_in_consensus,
    determinism.swallowed_errors,
    determinism.module_state,
    determinism.set_iteration,
    style.unfinished,
    style.late_imports,
    style.future_imports,
    style.glossary,
    style.test_sleeps,
    style.test_claims,
    style.acceptance_ids,
]


def listed(findings: list[Finding]) -> str:
    return "\n" + "\n".join(str(finding) for finding in findings)


@pytest.fixture(scope="module")
def checked() -> tuple[list[Finding], list[str]]:
    """All findings, and the package of each pure file. No tree is kept: together they are large."""
    found, pure = [], []
    for source in python_sources():
        found += [finding for rule in RULES for finding in rule(source)]
        if source.is_pure and source.tree.body:
            pure.append(source.package)
    return found, pure


def test_every_rule_holds_everywhere(checked: tuple[list[Finding], list[str]]) -> None:
    """No Python file of the repository breaks a rule (TH-10 for the determinism rules)."""
    found, pure = checked
    assert not found, listed(found)
    assert {"consensus", "replication"} <= set(pure), "the rules see the code that they are about"
    assert len(pure) > 10


def test_no_file_names_a_directory_of_somebodys_machine() -> None:
    """Code, docs and settings work from any checkout, so they name no private path."""
    found: list[Finding] = []
    for name in tracked_files():
        data = (ROOT / name).read_bytes()
        if b"\0" not in data:
            found += style.personal_paths(name, data.decode("utf-8", "replace"))
    assert not found, listed(found)


def test_scripts_are_executable_and_nothing_else_is() -> None:
    """``#!`` and the executable bit agree for every file."""
    found: list[Finding] = []
    for name in tracked_files():
        with (ROOT / name).open("rb") as file:
            executable = os.access(ROOT / name, os.X_OK)
            found += style.executable_bit(name, file.read(2), executable=executable)
    assert not found, listed(found)
