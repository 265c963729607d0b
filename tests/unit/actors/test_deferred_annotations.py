"""Users' code without ``from __future__ import annotations``, which this file must not have."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import pytest

from quorate.actors.classes import ActorClass
from quorate.client.jobs.work import check_work
from quorate.errors import InvalidClass

if TYPE_CHECKING:
    from sqlite3 import Connection


@dataclass
class Cart:
    items: list[str] = field(default_factory=list)
    _database: Connection | None = None

    async def add(self, item: str) -> None:
        self.items.append(item)


class TaxedCart(Cart):
    tax: int = 0


def test_a_private_field_may_have_a_type_that_only_type_checkers_import():
    """Such a field is not saved, so its annotation is not evaluated."""
    assert b"add" in ActorClass(Cart).methods


def test_a_subclass_with_fields_needs_its_own_decorator():
    """Otherwise its fields would silently not be saved."""
    with pytest.raises(InvalidClass, match="declares fields, so put @dataclass"):
        ActorClass(TaxedCart)


def test_the_annotations_of_a_job_are_not_evaluated():
    """They may name what only type checkers import."""

    def work(run: Connection) -> None: ...

    assert check_work(work) is None
