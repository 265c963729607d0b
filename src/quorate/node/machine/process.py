"""The entry point of a machine's process."""

from __future__ import annotations

from quorate.errors import UsageError
from quorate.node.machine.settings import MachineSettings


def run_machine(settings: MachineSettings, *, stop_with_stdin: bool = False) -> int:  # noqa: ARG001
    """Run a machine until it stops; returns the exit code."""
    settings.load_own()
    raise UsageError("the settings are valid, but this build cannot run a machine")
