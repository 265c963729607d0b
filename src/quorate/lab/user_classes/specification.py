"""``MachineTest``: a user's state machine with its commands and invariant, and their text form.

What clients can do, as scenario files write it:

    do COMMAND | do-hex 0123.. | ask QUESTION | ask-hex 0123..

A command is written as text when it is plain text of single words, otherwise in hexadecimal.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from quorate.checking.model import Model
from quorate.checking.models.catalogue import model_named
from quorate.errors import UsageError
from quorate.lab.simulation.world import Rng
from quorate.lab.user_classes.replay_processes import Processes
from quorate.lab.user_classes.state_text import clip
from quorate.lab.user_classes.user_code import subject_of
from quorate.replication.state_machine import StateMachine

_PLAIN = re.compile(r"[!\"$-~]+(?: [!\"$-~]+)*")  # printable, single blanks, no #
METHODS = ("apply", "snapshot", "restore", "digest")


@dataclass(frozen=True)
class MachineTest:
    """A test of a user's state machine.

    Attributes:
        machine: the class, or a function that returns an empty state machine.
        commands: draws a command.
        invariant: called on every node after every command and restored snapshot. False, a message
            or a failing ``assert`` is a violation; True and None are not.
        questions: draws a query for ``read``; about a third of all requests are queries.
        read: answers a question from a state machine. Reads are linearizable: they wait for a
            quorum.
        operation: ``operation(request, result)`` gives the line of the history for a command or
            question: ``(function, key, argument, result)``, or None to leave it out. The result
            is None while the outcome is unknown.
        model: what the history must fit: a name that ``quorate check --model`` knows, or a Model.
    """

    machine: Callable[[], StateMachine]
    commands: Callable[[Rng], bytes]
    invariant: Callable[[Any], bool | str | None] | None = None
    questions: Callable[[Rng], bytes] | None = None
    read: Callable[[Any, bytes], Any] | None = None
    operation: Callable[[bytes, Any], tuple[str, Any, Any, Any] | None] | None = None
    model: str | Model | None = None

    def __post_init__(self) -> None:
        if (self.questions is None) != (self.read is None):
            raise UsageError("questions and read belong together: give both or none")
        if (self.operation is None) != (self.model is None):
            raise UsageError("operation and model belong together: give both or none")
        if isinstance(self.model, str):
            model_named(self.model)
        fresh = self.machine()
        missing = [name for name in METHODS if not callable(getattr(fresh, name, None))]
        if missing:
            raise UsageError(
                f"{type(fresh).__name__} is not a state machine: it has no {', '.join(missing)}; "
                "see quorate.replication.state_machine.StateMachine"
            )

    @property
    def name(self) -> str:
        """Name of the state machine, for scenarios and reports."""
        return getattr(self.machine, "__name__", type(self.machine).__name__)

    def show(self, request: bytes) -> str:
        """A request for messages: as text if it is text."""
        return repr(clip(" ".join(words_of("do", request)[1:])))

    def advice(self) -> dict[str, str]:
        """What messages recommend in place of clocks and random numbers."""
        return {
            "clock": "context.date_ms or context.time_ms",
            "random": "pass the value in the command",
        }

    def why_invalid(self, request: bytes, *, is_question: bool) -> str | None:  # noqa: ARG002
        """What is wrong with a request in a scenario file; a state machine takes any bytes."""
        return None

    def check_state(self, machine: Any, after: str) -> None:
        """Check what else must hold of a new state; for a state machine, nothing."""

    def for_invariant(self, machine: Any) -> Any:
        """What the invariant is given."""
        return subject_of(machine)

    def for_replay(self) -> MachineTest:
        """The test without its generators, which a scenario does not need."""
        return replace(self, commands=_no_request, questions=self.questions and _no_request)

    def processes(self) -> Processes:
        """Runs the state machine with other hash seeds, clocks and ids."""
        return Processes(self.machine, type(subject_of(self.machine())).__module__, restarts=False)


def _no_request(_: Rng) -> bytes:
    return b""


# ---- bytes in scenario files --------------------------------------------------------------------


def words_of(verb: str, request: bytes) -> tuple[str, ...]:
    """Encode a request as the words of a scenario step."""
    text = request.decode("ascii", "replace")
    if _PLAIN.fullmatch(text):
        return (verb, *text.split(" "))
    return (f"{verb}-hex", request.hex())


def request_of(words: tuple[str, ...]) -> bytes:
    """Decode the words of a scenario step into a request.

    Raises:
        ValueError: invalid hexadecimal.
    """
    if words[0].endswith("-hex"):
        return bytes.fromhex("".join(words[1:]))
    return " ".join(words[1:]).encode()
