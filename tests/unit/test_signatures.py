"""Annotations are evaluated on demand, so those of public names must name what is imported."""

import inspect

import pytest

import quorate
import quorate.client.sync


@pytest.mark.parametrize("package", [quorate, quorate.client.sync], ids=lambda it: it.__name__)
def test_every_public_callable_has_a_signature(package):
    """Mocks, decorators and frameworks ask for it."""
    things = [getattr(package, name) for name in package.__all__]
    members = [
        member
        for thing in things
        if isinstance(thing, type)
        for name, member in vars(thing).items()
        if name == "__init__" or not name.startswith("_")
    ]
    functions = list(filter(inspect.isfunction, things + members))
    assert len(functions) > 50
    for function in functions:
        inspect.signature(function)
