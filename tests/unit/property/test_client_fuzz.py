"""The client's session core against services that answer, refuse, lie, hang up and fall silent.

Whatever happens, nothing raises out of the core, no request has two results, and when the client
is closed everybody who waits has one.
"""

import random

import pytest

from quorate.client.core import requests
from quorate.client.core.effects import Phase
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import DidNotHappen, OutcomeUnknown, UsageError
from quorate.client.values import State
from quorate.protocol.handshake import encode_connected
from quorate.protocol.zookeeper import ErrorCode, encode_event, encode_reply
from support.scripted_service import PASSWORD, Story, stat

STEPS = 400
PATHS = ("/a", "/b", "/a/c")


class Chaos(Story):
    """Takes random steps; the rng decide what the service is like."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        once = self.rng.choice([True, False, None])
        sasl = ("ann", "secret") if self.rng.random() < 0.2 else None
        credentials = (("digest", b"ann:secret"),) if self.rng.random() < 0.3 else ()
        super().__init__(
            exactly_once=once, sasl=sasl, credentials=credentials, request_timeout_ms=20_000
        )
        self.submitted, self.given_up = [], set()

    def step(self):
        """One thing that can happen now."""
        act = self.rng.choice([self.ask, self.ask, self.serve, self.serve, self.serve, self.harm])
        act()
        self.pass_time(self.rng.choice([0, 0, 1, 50, 3_000]))

    def ask(self):
        path = self.rng.choice(PATHS)
        wire_path = path.encode()
        request = self.rng.choice(
            [
                lambda: requests.get(wire_path, path),
                lambda: requests.children(wire_path, path),
                lambda: requests.set_data(wire_path, path, b"x", None),
                lambda: requests.delete(wire_path, path, 3),
                lambda: requests.set_acl(wire_path, path, [(31, "world", "anyone")], None),
                lambda: requests.authenticate("digest", b"bob:secret"),
                lambda: self.multi(wire_path, path),
            ]
        )()
        self.submitted.append(self.submit(request))
        if self.rng.random() < 0.1:
            given_up = self.rng.choice(self.submitted)
            self.core.give_up(given_up)
            self.given_up.add(given_up)
        if self.rng.random() < 0.1:
            self.core.watching.add(WatchInbox(wire_path, 0, recursive=self.rng.random() < 0.5))

    def multi(self, wire_path, path):
        return requests.Multi([requests.set_data(wire_path, path, b"", None)] * 2)

    def serve(self):
        phase = self.core._phase
        if phase is Phase.DIALLING:
            self.asked.clear()
            self.handshake = None
            self.core.opened(self.now_ms)
            self.turn()
        elif phase is Phase.HANDSHAKING:
            session_id = self.rng.choice([7, 7, 7, 7, 7, 0, self.rng.randrange(8, 99)])
            timeout_ms = 9_000 if session_id else 0
            self.reply_with(encode_connected(timeout_ms, session_id, PASSWORD, has_read_only=True))
        elif self.asked and phase in (Phase.AUTHENTICATING, Phase.READY):
            self.zxid += self.rng.randrange(3)
            code = self.rng.choice([0, 0, 0, 0, *ErrorCode]) if self.rng.random() < 0.4 else 0
            body = self.rng.choice([stat(self.zxid), b"\0\0\0\1x" + stat(self.zxid), b""])
            self.answer(body, code)

    def harm(self):
        what = self.rng.random()
        if what < 0.4:
            self.core.closed("reset", self.now_ms)
            self.turn()
        elif what < 0.6:
            self.reply_with(encode_event(self.rng.randrange(9), b"/a", self.zxid))
        elif what < 0.7:
            self.core.traffic.is_congested = not self.core.traffic.is_congested
        elif what < 0.8:
            self.reply_with(encode_reply(self.rng.randrange(-9, 99), 5, 0, b""))
        elif what < 0.9:
            self.reply_with(self.rng.randbytes(self.rng.randrange(60)))


@pytest.mark.parametrize("block", range(8))
def test_everybody_has_one_answer_whatever_the_service_does(block):
    """Every request ends exactly once, however the service misbehaves."""
    kinds = set()
    for seed in range(block * 40, block * 40 + 40):
        story = Chaos(seed)
        for _ in range(STEPS):
            story.step()
        story.core.close(story.now_ms)
        story.turn()
        story.pass_time(30_000)
        assert story.states[-1] is State.CLOSED, seed
        assert story.core.deadline_ms is None
        assert len(story.core.traffic) == 0
        answered = [request for request, _, _ in story.finished]
        assert len(answered) == len(set(answered)), seed
        assert set(story.submitted) - set(answered) <= story.given_up, seed
        for _, _, error in story.finished:
            kinds.add(type(error))
            assert error is None or isinstance(error, (DidNotHappen, OutcomeUnknown, UsageError))
    assert len(kinds) > 6
