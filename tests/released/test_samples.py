"""Nodes of this release and of earlier ones understand each other's messages and files."""

import json
from pathlib import Path
from typing import Any, get_args

import pytest
from msgspec import Struct, msgpack
from msgspec.structs import astuple

from quorate.client.core.actors.wire import Frame
from quorate.consensus.raft.messages import RaftMessage
from quorate.service.batch import Run
from released import samples
from released.forms import FORMS
from support.releases import LAST

HERE = Path(__file__).parent
RELEASES = sorted(HERE.glob("*/samples.json"))


def recorded(release: Path) -> dict[str, bytes]:
    found = json.loads(release.read_text(encoding="utf-8"))
    return {name: bytes.fromhex(text) for name, text in found.items()}


def fits(name: str, then: bytes, now: bytes) -> bool:
    if name in FORMS and FORMS[name].may_grow:
        return is_within(json.loads(then), json.loads(now))
    if name in FORMS and isinstance(sent := FORMS[name].value, get_args(Frame)):
        return is_extended(msgpack.decode(then), msgpack.decode(now), sent)
    return now == (FORMS[name].sent_as(then) if name in FORMS else then)


def is_extended(then: Any, now: Any, sent: Any) -> bool:
    """Workers and callers ignore the fields at the end of a struct that they do not know."""
    if isinstance(sent, Struct):
        fields = astuple(sent)
        sent = [now[0], *fields][-len(now) :][: len(then)]  # a frame begins with its tag
        now = now[: len(then)]
    if isinstance(sent, list) and len(then) == len(now):
        return all(map(is_extended, then, now, sent, strict=True))
    return now == then


def is_within(then: Any, now: Any) -> bool:
    if isinstance(then, dict) and isinstance(now, dict):
        return all(key in now and is_within(then[key], now[key]) for key in then)
    return now == then


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.parent.name)
def test_what_a_release_sent_or_stored_means_the_same(release: Path) -> None:
    """Each sample is decoded to the values that it was encoded from."""
    for name, data in recorded(release).items():
        samples.check_decoded(name, data)


def test_the_last_release_understands_what_this_one_sends_and_stores() -> None:
    """The same values are encoded to the same bytes, as both releases may be in one cluster."""
    then, now = recorded(HERE / LAST / "samples.json"), samples.encoded_samples()
    assert [name for name, data in then.items() if not fits(name, data, now[name])] == []


def test_every_message_has_a_sample() -> None:
    """A new kind of message is recorded with the next release."""
    assert {type(sample) for sample in samples.RAFT.values()} == set(get_args(RaftMessage))
    assert {type(sample) for sample in samples.RUNS.values()} == set(get_args(Run))
    assert {type(form.value) for form in FORMS.values()} >= set(get_args(Frame))
