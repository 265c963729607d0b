"""Arguments of unusual and of wrong types; ``test_compiled.py`` repeats this when compiled."""

import asyncio
from enum import IntEnum, StrEnum
from fractions import Fraction
from pathlib import PurePosixPath

import pytest

import quorate
from quorate.client.client import Client
from quorate.client.environment import Environment
from quorate.errors import UsageError


class Name(StrEnum):
    A = "/a"


class Number(IntEnum):
    ONE = 1


class Blob(bytes):
    pass


class Asked(Exception):
    """Carries the request that a call has made."""


class Recording(Environment):
    async def call(self, request):
        raise Asked(request)


def sent(method, *arguments, **keywords):
    """Opcode and body of the request for this call."""
    with pytest.raises(Asked) as raised:
        asyncio.run(getattr(Client(Recording()), method)(*arguments, **keywords))
    (request,) = raised.value.args
    return request.opcode, request.body


@pytest.mark.parametrize("method", ["set", "create"])
@pytest.mark.parametrize("kind", [bytearray, memoryview, Blob])
def test_data_may_be_any_kind_of_bytes(method, kind):
    """The request is that of plain bytes; so is that of a path from an enum."""
    assert sent(method, Name.A, kind(b"x")) == sent(method, "/a", b"x")


@pytest.mark.parametrize("one", [True, Number.ONE])
def test_a_number_may_be_any_kind_of_int(one):
    """Versions and lifetimes count by their value."""
    assert sent("set", "/a", b"", version=one) == sent("set", "/a", b"", version=1)
    assert sent("delete", "/a", version=one) == sent("delete", "/a", version=1)
    assert sent("create", "/a", ttl_ms=one) == sent("create", "/a", ttl_ms=1)


@pytest.mark.parametrize("flag", ["ephemeral", "sequential", "container"])
def test_a_flag_may_be_anything_that_equals_a_bool(flag):
    """Such as 1, or numpy's booleans; None is False."""
    for given, meant in ((1, True), (Fraction(1), True), (0, False), (None, False)):
        assert sent("create", "/a", **{flag: given}) == sent("create", "/a", **{flag: meant})


def test_an_access_control_list_may_be_made_of_lists():
    """As it comes from JSON."""
    assert sent("set_acl", "/a", [[31, "world", "anyone"]]) == sent(
        "set_acl", "/a", quorate.OPEN_ACL
    )


@pytest.mark.parametrize(
    ("method", "arguments", "keywords", "message"),
    [
        ("get", (PurePosixPath("/a"),), {}, "a path is a str"),
        ("set", (b"/a", b""), {}, "a path is a str"),
        ("set", ("/a", "x"), {}, "text needs an encode"),
        ("create", ("/a", None), {}, "data is bytes"),
        ("set", ("/a", b""), {"version": 1.0}, "a version is a number"),
        ("delete", ("/a",), {"version": "1"}, "a version is a number"),
        ("set_acl", ("/a", quorate.OPEN_ACL), {"version": 1 << 70}, "a version is a number"),
        ("create", ("/a",), {"ttl_ms": 1.5}, "ttl_ms is an integer"),
        ("create", ("/a",), {"sequential": 2}, "sequential is True or False"),
        ("create", ("/a",), {"ephemeral": "no"}, "ephemeral is True or False"),
        ("create", ("/a",), {"acl": None}, "a list of AclEntry"),
        ("create", ("/a",), {"acl": "world"}, "a list of AclEntry"),
        ("create", ("/a",), {"acl": [(31, b"world", b"anyone")]}, "a list of AclEntry"),
        ("get", ("/a",), {"timeout_ms": "1"}, "a number of milliseconds"),
    ],
)
def test_a_wrong_type_is_named(method, arguments, keywords, message):
    """The error is a UsageError that says what the argument must be."""
    with pytest.raises(UsageError, match=message):
        sent(method, *arguments, **keywords)


def test_exactly_once_counts_by_its_truth():
    """0 turns numbering off, as False does."""
    assert quorate.connect("127.0.0.1:1", exactly_once=0).exactly_once is False
