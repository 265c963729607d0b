"""Decoding the data of a followed znode."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pydantic
import pytest

import quorate
from quorate import Stat, Znode
from quorate.client.decoding import Decoding


@dataclass
class Limits:
    workers: int
    name: str = ""


@dataclass
class Place:
    folder: Path


def znode(data: bytes, zxid: int = 1) -> Znode:
    return Znode(data, Stat(*[0] * len(Stat._fields))._replace(mzxid=zxid))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_json_is_read_as_editors_save_it(encoding):
    """With a byte order mark, line ends of any kind, and a key that a later version has added."""
    decoding = Decoding("/a", Limits, None, None)
    data = '{"workers": 4,\r\n "name": "å", "new": 1}\r\n'.encode(encoding)
    assert decoding.after(decoding.missing, znode(data)).value == Limits(4, "å")


@pytest.mark.parametrize(
    "bad", [b"", b"{", b"\xff", b'{"workers": "4"}', b"null", b'{"x":' + b"[" * 100_000], ids=len
)
def test_a_bad_value_is_logged_once_and_changes_nothing(bad, caplog):
    """Without an earlier valid value it raises; the default is only for a missing znode."""
    decoding = Decoding("/a", Limits, None, Limits(1))
    reading, workers = decoding.after(decoding.missing, znode(bad, 1)), []
    with pytest.raises(quorate.UnfitData, match="/a"):
        reading.served()
    for each in (znode(b'{"workers":2}', 2), znode(bad, 3), znode(bad, 3), None):
        reading = decoding.after(reading, each)
        workers.append(reading.served().workers)
    assert workers == [2, 2, 2, 1]
    assert [record.name for record in caplog.records] == ["quorate.work"] * 2


@dataclass(frozen=True)
class Rule:
    burst: int = 1
    banned: tuple[str, ...] = ()


@pydantic.dataclasses.dataclass
class Checked:
    seats: pydantic.PositiveInt


class Tagged(msgspec.Struct, tag=True, rename="camel"):
    burst_max: int = 1
    other: int = 2


@pytest.mark.parametrize(
    ("kind", "good", "bad"),
    [
        (Rule, '{"burst": 2}', '{"brust": 2}'),
        (Rule, '{"burst": 2, "banned": [], "new": 1}', '{"burst": 2, "burst": 3}'),
        (Rule, "{}", '{"burst": true}'),
        (dict[int, list[Rule]], '{"1": [{}]}', '{"1": [{}, {"baned": ["a"]}]}'),
        (list[Checked], '[{"seats": 1}]', '[{"seats": 0}]'),
        (Checked, '{"seats": 1}', '{"seats": "1"}'),
        (frozenset[Rule], '[{"burst": 2}]', '[{"brust": 2}]'),
        (Tagged, '{"type": "Tagged", "burstMax": 2}', '{"type": "Tagged", "burst_max": 2}'),
    ],
)
def test_a_slip_does_not_give_a_fields_default(kind, good, bad):
    """A misspelt or repeated key is invalid at any depth, and no value is coerced."""
    decoding = Decoding("/a", kind, None, None)
    assert decoding.after(decoding.missing, znode(good.encode())).error is None
    assert decoding.after(decoding.missing, znode(bad.encode())).error


def test_the_error_of_a_decoder_is_one_bounded_line(caplog):
    """It may quote whatever was written to the znode."""

    def refuse(data: bytes) -> None:
        raise ValueError(data.decode())

    decoding = Decoding("/a", None, refuse, None)
    decoding.after(decoding.missing, znode(b"\x1b[2J\nforged" + b"x" * 9_000))
    assert caplog.messages[0].isprintable()
    assert len(caplog.messages[0]) < 1_000


@pytest.mark.parametrize(
    "arguments",
    [
        {"default": 1},
        {"kind": int, "decode": int},
        {"kind": Place},
        {"kind": len},
        {"kind": Limits(1)},
        {"kind": "json"},
        {"decode": "utf-8"},
        {"decode": asyncio.sleep},
    ],
)
def test_what_can_never_decode_is_refused_at_once(arguments):
    """Otherwise every value would be bad, and the default would stand for ever."""
    with pytest.raises(quorate.UsageError, match="decode"):
        quorate.connect("a").follow("/a", **arguments)
