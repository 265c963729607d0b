"""Merging values that processes of earlier releases have stored, or seal."""

import subprocess
import sys

import pytest

import quorate
from quorate.protocol import merging_rows as rows
from support.harness import PATIENCE, environment
from support.releases import release_environ

pytestmark = pytest.mark.process

FIRST = {"members": "CHARGE REFUND", "fields": "kind: Kind; shop: int"}
EDITED = {"members": "HOLD CHARGE REFUND", "fields": "shop: int; kind: Kind; zone: str = 'eu'"}
PROGRAM = """
import enum, sys
from dataclasses import dataclass
from typing import NamedTuple
import quorate
from quorate import merging

Kind = enum.Enum("Kind", "{members}")
class Pair(NamedTuple): {fields}
@dataclass(frozen=True)
class Key: {fields}
@dataclass
class Sales:
    counts: merging.Bag[Pair]
    last: merging.Map[Key, merging.Versioned[Pair]]

with quorate.connect_sync(sys.argv[1]) as client, client.merging("/edited", Sales) as sales:
    for line in sys.stdin:
        name, before = line.split()
        state, pair, key = sales.state, Pair(kind=Kind[name], shop=1), Key(kind=Kind[name], shop=1)
        sales.when(lambda it: it.counts.count_at_least(pair, int(before)), timeout_ms=20_000)
        if int(before):
            sales.when(lambda it: key in it.last, timeout_ms=20_000)
        seen = state.last[key].siblings()
        state.last[key].write(pair)
        state.counts.add(pair)
        now = sales.settled()
        assert seen == [pair][: int(before)] and now.last[key].siblings() == [pair]
        print(now.counts.so_far()[pair], len(now.counts), len(now.last), flush=True)
"""


SEALING = """
import sys, quorate
from dataclasses import make_dataclass
from quorate import merging
with quorate.connect_sync(sys.argv[1]) as client:
    try:
        client.merging("/short", make_dataclass("Sum", [("n", merging.Count)])).seal()
    except quorate.UsageError:
        print("refused")
"""


def test_a_client_of_0_3_0_gets_no_short_count_from_a_seal(server):
    """It does not look for lost replicas, so the node refuses it."""
    with quorate.connect_sync(server.hosts) as client:
        client.create("/short", rows.HEAD + rows.encode({rows.REPLICA + b"0" * 16: b"0 0"}))
    command = [sys.executable, "-c", SEALING, server.hosts]
    variables = environment() | release_environ("4e41465d")
    assert subprocess.check_output(command, env=variables, timeout=PATIENCE) == b"refused\n"


def test_a_value_without_names_stays_exact_through_an_edit(server):
    """A process of 0.2.0 makes the value, and ends before this release opens it."""

    def start(classes, environ):
        command = [sys.executable, "-c", PROGRAM.format(**classes), server.hosts]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        return subprocess.Popen(command, env=environment() | environ, text=True, **pipes)

    def add(process, name, before):
        print(name, before, file=process.stdin, flush=True)
        return tuple(map(int, process.stdout.readline().split()))

    with start(FIRST, release_environ("d4f4c14a")) as old:
        assert add(old, "REFUND", 0) == (1, 1, 1)
    with start(FIRST, {}) as upgraded:
        assert add(upgraded, "REFUND", 1) == (2, 1, 1)
        with start(EDITED, {}) as edited:
            assert add(edited, "REFUND", 2) == (3, 1, 1)
            assert add(edited, "CHARGE", 0) == (1, 2, 2)
            assert add(edited, "HOLD", 0) == (1, 3, 3)
            assert add(upgraded, "REFUND", 3) == (4, 3, 3)
            assert add(upgraded, "CHARGE", 1) == (2, 3, 3)
            assert add(edited, "CHARGE", 2) == (3, 3, 3)
    assert [each.wait(PATIENCE) for each in (old, upgraded, edited)] == [0, 0, 0]
