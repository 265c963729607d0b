"""Steps, failures and times of a replay as text.

Invariant: without ``shows_data``, the text has no bytes or strings that came from clients or peers.
"""

import traceback
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from quorate.consensus.registry import inspector
from quorate.errors import RemoteProtocolError
from quorate.printable import printable
from quorate.recording.playback import Outcome
from quorate.recording.replay import Diverged, Step
from quorate.replication.turn import Channel
from quorate.service.server import CoordinationServer

_VALUE_CHARACTERS_MAX = 200


def date(time_us: int) -> str:
    """In UTC, with milliseconds."""
    return f"{datetime.fromtimestamp(time_us / 1e6, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]


def describe_failure(error: Exception, *, shows_data: bool) -> str:
    """A difference, or an exception and its place. An exception's message may quote data."""
    if isinstance(error, Diverged):
        return printable(str(error))
    frame = traceback.extract_tb(error.__traceback__)[-1]
    place = f"{'/'.join(Path(frame.filename).parts[-2:])}:{frame.lineno}"
    text = f"{frame.name} ({place}) raised {type(error).__name__}"
    return printable(f"{text}: {error}") if shows_data else text


def describe_step(step: Step, *, shows_data: bool) -> str:
    """The step as a call."""
    name, arguments = step.as_call()
    return printable(f"{name}({', '.join(_value(each, shows_data) for each in arguments)})")


def _value(value: object, shows_data: bool) -> str:
    if shows_data or value is None or isinstance(value, int):
        text = repr(value)
        return text if len(text) <= _VALUE_CHARACTERS_MAX else f"{text[:_VALUE_CHARACTERS_MAX]}..."
    return f"<{len(value)} bytes>" if isinstance(value, bytes) else f"<{type(value).__name__}>"


def _message(server: CoordinationServer, channel: int, payload: bytes) -> str:
    try:
        if channel != Channel.ENGINE:
            return Channel(channel).name.lower()
        message = server.replica.engine.decode(payload)
    except ValueError, RemoteProtocolError:
        return "malformed"
    return inspector(server.settings.engine_name).message(message).kind


class Trace:
    """Prints a line for each step since a time, and another for a turn that has output."""

    def __init__(self, since_us: int, *, shows_data: bool) -> None:
        self._since_us = since_us
        self._shows_data = shows_data
        self._prefix = ""

    def before(self, server: CoordinationServer, step: Step, number: int) -> None:
        if step.time_us >= self._since_us:
            self._prefix = f"{date(step.time_us)[11:]}  {server.node_id}:{number:<7}"
            text = describe_step(step, shows_data=self._shows_data)
            if step.method == "peer_received":
                text += f": {_message(server, *step.arguments[1:])}"
            click.echo(f"{self._prefix} {text}")

    def after(self, server: CoordinationServer, step: Step, result: Any) -> None:
        if step.method == "take" and step.time_us >= self._since_us:
            effects = [
                *(f"now {each.role} in epoch {each.epoch}" for each in result.role_changes),
                *(f"{_message(server, *sent)} to node {peer}" for peer, *sent in result.sends),
                *(f"persist {each.sequence}" for each in result.persists),
                *(f"{len(data)} bytes to connection {to}" for to, data in result.writes),
                *(f"close connection {each}" for each in result.closings),
            ]
            if effects:
                click.echo(f"{self._prefix}   -> {', '.join(effects)}")

    def ended(self, outcome: Outcome) -> None:
        """The table at the end reports it."""
