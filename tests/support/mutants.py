"""``@catches``: a scripted test also shows that it fails without the rule that it checks.

A mutant of ``lab/mutants/`` is given by its name. A rule that no seed reaches has no place in
that catalogue, whose mutants ``quorate simulate mutants`` must all catch. Its patch stands beside
its test: a function that takes ``Patches``, or ``rewritten`` for a rule inside a function.

For a mutant that few seeds catch, ``tests/simulation/mutants/caught.txt`` may name such a test.
"""

import inspect
from collections.abc import Callable
from functools import partial, wraps
from types import CodeType

import pytest

from quorate.client.errors import NoNode
from quorate.errors import StorageError
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.mutants.mutant import Patch, Patches

FAILURES = (AssertionError, NoNode, StorageError, pytest.fail.Exception)
"""Any other exception means that a patch no longer fits the code."""


def must_fail(
    mutant: str | Patch, scenario: Callable[[], object], match: str | None = None, error=FAILURES
):
    """Run the scenario with the mutant; it must raise ``error``, which must fit ``match``."""
    patch = mutant_named(mutant).patch if isinstance(mutant, str) else mutant
    with Patches() as patches:
        patch(patches)
        with pytest.raises(error, match=match):
            scenario()
            raise _Survived(patch.__name__)


def rewritten(function: Callable[..., object], old: str, new: str) -> Patch:
    """A patch that gives a function the text ``new`` in place of ``old``, for all its callers."""

    def patch(patches: Patches) -> None:
        text, code = inspect.getsource(function), function.__code__
        if text.count(old) != 1:
            raise LookupError(f"{function.__qualname__} must have {old!r} exactly once")
        module = inspect.getsource(inspect.getmodule(function))
        found = compile(module.replace(text, text.replace(old, new)), code.co_filename, "exec")
        for name in function.__qualname__.split("."):
            found = _inner(found, name)
        patches._undo.append(partial(setattr, function, "__code__", code))
        function.__code__ = found

    patch.__name__ = f"{function.__qualname__} without {old!r}"
    return patch


def _inner(code: CodeType, name: str) -> CodeType:
    """A generic class or function is one level deeper."""
    found = {it.co_name: it for it in code.co_consts if isinstance(it, CodeType)}
    return found.get(name) or _inner(found[f"<generic parameters of {name}>"], name)


def catches(*mutants: str | Patch, match: str | None = None, error=FAILURES):
    """Run the test as the code is, and then with each mutant."""

    def decorate(scenario):
        @wraps(scenario)
        def test(*arguments, **named):
            scenario(*arguments, **named)
            for mutant in mutants:
                must_fail(mutant, lambda: scenario(*arguments, **named), match, error)

        return test

    return decorate


class _Survived(Exception):
    """The scenario passed with this mutant."""
