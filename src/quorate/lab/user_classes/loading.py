"""Makes a ``MachineTest`` of what a user names: a state machine, a replicated class or a path."""

import importlib
import sys
from pathlib import Path
from typing import Any

from quorate.errors import UsageError
from quorate.lab.user_classes.import_references import import_file
from quorate.lab.user_classes.specification import METHODS, MachineTest
from quorate.objects.declare import IS_QUERY


def machine_test_of(state_machine: Any, **test: Any) -> MachineTest:
    """The test of a state machine or a replicated class, from the arguments of ``check``.

    Raises:
        UsageError: the arguments do not fit.
    """
    if isinstance(state_machine, MachineTest):
        if test:
            raise UsageError(f"a MachineTest is complete: leave {', '.join(sorted(test))} out")
        return state_machine
    if not callable(state_machine):
        raise UsageError(f"pass the class {type(state_machine).__name__}, not an instance of it")
    try:
        if _is_replicated_class(state_machine):
            # Imported late because it loads msgspec.
            from quorate.lab.user_classes.class_adapter import class_test  # noqa: PLC0415

            return class_test(state_machine, **test)
        if "commands" not in test:
            raise UsageError(
                "commands=... is missing: give a function from an Rng to command bytes"
            )
        return MachineTest(state_machine, **test)
    except TypeError as error:
        raise UsageError(str(error)) from error


def _is_replicated_class(state_machine: Any) -> bool:
    """A class with several methods of a state machine is meant as one, unless it has commands."""
    if not isinstance(state_machine, type) or state_machine.__module__ == "builtins":
        return False
    is_declared = any(
        hasattr(getattr(state_machine, name, None), IS_QUERY) for name in dir(state_machine)
    )
    return is_declared or sum(hasattr(state_machine, name) for name in METHODS) < 2


def load_machine_test(where: str) -> MachineTest:
    """Find a MachineTest or a replicated class by ``module:NAME`` or ``path/to/file.py:NAME``.

    Raises:
        UsageError: there is none; the message tells what was looked for.
    """
    module_name, colon, name = where.rpartition(":")
    if not colon or not module_name or not name:
        raise UsageError(f"{where!r}: write module:NAME or path/to/file.py:NAME")
    try:
        module = import_named(module_name)
    except (Exception, SystemExit) as error:
        raise UsageError(
            f"{where!r}: cannot import {module_name}: {type(error).__name__}: {error}"
        ) from error
    found = getattr(module, name, None)
    if _is_replicated_class(found):
        return machine_test_of(found)
    if not isinstance(found, MachineTest):
        known = sorted(key for key, value in vars(module).items() if isinstance(value, MachineTest))
        there = f"it has {', '.join(known)}" if known else "name one of its replicated classes"
        raise UsageError(f"{where!r}: {module_name} has no class or MachineTest {name}; {there}")
    return found


def import_named(name: str) -> Any:
    """Import a module as ``python -m`` finds it, or a file ``*.py`` with the modules beside it."""
    if "" not in sys.path:
        sys.path.insert(0, "")
    if not name.endswith(".py"):
        return importlib.import_module(name)
    # As for a node's --objects: last, so that a file there cannot replace another module.
    directory = str(Path(name).resolve().parent)
    if directory not in sys.path:
        sys.path.append(directory)
    return import_file(Path(name).stem, name)
