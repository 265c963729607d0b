"""What a client sends cannot cause work or memory that nothing counts."""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

import pytest
from msgspec import msgpack

import quorate
from quorate.objects.classes import register
from quorate.objects.value_codec import ValueCodec
from quorate.objects.values import Unfit
from quorate.objects.values.format import LOGGER

MIB = 1 << 20
LOG = logging.getLogger("foreign.module")
COLLIDING = [UUID(int=number * (2**61 - 1)) for number in range(65)]


@dataclass(frozen=True)
class Key:
    id: UUID


class Node:
    def __init__(self, *below: Any) -> None:
        self.below = below


@dataclass
class Box:
    it: Any = None
    ids: set[UUID] = field(default_factory=set)
    names: dict[UUID, int] = field(default_factory=dict)
    log: logging.Logger = field(default_factory=lambda: logging.getLogger(f"foreign.{1}"))

    @quorate.command
    def mark(self, ids: list[set[UUID]], names: dict[UUID, int] | None = None) -> None:
        """Takes them in plain form."""


def doubled(levels: int, value: Any, pair: Any = lambda *both: list(both)) -> Any:
    for _ in range(levels):
        value = pair(value, value)
    return value


def exactly(value: Any) -> Any:
    value_codec = ValueCodec(Any, "value", Box)
    return value_codec.unpack_argument(value_codec.pack_exact(value, MIB))


@pytest.mark.parametrize("value", [doubled(40, [1]), doubled(12, ["a" * 50_000])], ids=["n", "s"])
def test_shared_values_count_as_often_as_they_occur(value: Any) -> None:
    """A comparison visits them that often, in an argument and in a state that is set."""
    with pytest.raises(Unfit, match="shared values that stand for more than"):
        exactly(value)
    layout = register(Box).layout
    with pytest.raises(Unfit, match="shared values that stand for more than"):
        layout.from_plain(layout.to_plain(Box(value)))


def test_sharing_that_is_cheap_to_compare_is_accepted() -> None:
    """Instances that equal only themselves are not compared by their parts."""
    assert exactly(doubled(10, [1])) == doubled(10, [1])
    assert len(exactly(doubled(25, None, Node)).below) == 2


@pytest.mark.parametrize("make", [set, frozenset, dict.fromkeys, lambda ids: set(map(Key, ids))])
def test_keys_with_one_hash_are_refused_in_exact_form(make: Any) -> None:
    """Each would be compared with all before it."""
    assert exactly(make(COLLIDING[1:])) == make(COLLIDING[1:])
    with pytest.raises(Unfit, match="with one hash"):
        exactly(make(COLLIDING))


def test_keys_with_one_hash_are_refused_in_plain_form() -> None:
    """In arguments and by ``set``; repeating one key is harmless."""
    kind = register(Box)
    take, names = kind.interface.methods["mark"].take, dict.fromkeys(COLLIDING, 1)
    assert take(msgpack.encode({"ids": [COLLIDING[:1] * 99]}))["ids"] == [{COLLIDING[0]}]
    for read, given in [
        (take, {"ids": [[*COLLIDING, None]]}),
        (take, {"ids": [], "names": names}),
        (kind.layout.from_plain, {"ids": COLLIDING}),
        (kind.layout.from_plain, {"names": names}),
    ]:
        with pytest.raises(Unfit, match="with one hash"):
            read(msgpack.encode(given))


def test_a_client_names_only_loggers_that_the_class_has() -> None:
    """``logging`` would keep any other for ever."""
    layout = register(Box).layout
    for name in ("foreign.module", "foreign.1"):
        assert layout.from_plain(msgpack.encode({"log": name})).log.name == name
    for given in (
        {"log": "foreign.new"},
        {"it": {"__type__": "Logger", "value": "foreign.new"}},
        {"__exact__": msgpack.encode({"ids": [2], "names": {}, "log": [LOGGER, "foreign.new"]})},
    ):
        with pytest.raises(Unfit):
            layout.from_plain(msgpack.encode(given))
    assert "foreign.new" not in logging.root.manager.loggerDict
