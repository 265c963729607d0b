"""``@catches``: a scripted test also shows that it fails without the rule that it checks.

A mutant of ``lab/mutants/`` is given by its name. A rule that no seed reaches has no place in
that catalogue, whose mutants ``quorate simulate mutants`` must all catch. Its patch stands beside
its test, as a function that takes ``Patches``.

For a mutant that few seeds catch, ``tests/simulation/mutants/caught.txt`` may name such a test.
"""

from collections.abc import Callable
from functools import wraps

import pytest

from quorate.client.errors import NoNode
from quorate.errors import StorageError
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.mutants.mutant import Patch, Patches

FAILURES = (AssertionError, NoNode, StorageError, pytest.fail.Exception)
"""Any other exception means that a patch no longer fits the code."""


def must_fail(mutant: str | Patch, scenario: Callable[[], object], match: str | None = None):
    """Run the scenario with the mutant; it must fail, with a message that fits ``match``."""
    patch = mutant_named(mutant).patch if isinstance(mutant, str) else mutant
    with Patches() as patches:
        patch(patches)
        with pytest.raises(FAILURES, match=match):
            scenario()
            raise _Survived(patch.__name__)


def catches(*mutants: str | Patch, match: str | None = None):
    """Run the test as the code is, and then with each mutant."""

    def decorate(scenario):
        @wraps(scenario)
        def test(*arguments, **named):
            scenario(*arguments, **named)
            for mutant in mutants:
                must_fail(mutant, lambda: scenario(*arguments, **named), match)

        return test

    return decorate


class _Survived(Exception):
    """The scenario passed with this mutant."""
