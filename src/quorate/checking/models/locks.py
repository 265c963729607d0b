"""Models of locks and semaphores with fencing tokens, and Knossos' plain mutex.

A fence is a number that grows with each acquisition. The protected resource (a disk, a database)
rejects older fences, so an expired holder can do no harm. The model checks that there are no more
holders than permits, and that fences only grow.

An acquisition of unknown outcome may have received any fence above the last. The state stores its
lower bound, negated, and a release with a fence at least that large may free it. If several match,
the largest bound is freed, which leaves the most possibilities: the model errs towards accepting.

``expire`` models the service revoking the lock of a lost session. The recorder adds it, usually
with unknown outcome, when a client can no longer be sure that it holds the lock.
"""

from collections.abc import Hashable
from typing import Any, NamedTuple

from quorate.checking.history import UNKNOWN_RETURN, Operation
from quorate.checking.model import ILLEGAL
from quorate.checking.models.base import BaseModel


class Holders(NamedTuple):
    """The state of a semaphore.

    Attributes:
        last: the largest fence given so far, or its lower bound if unknown.
        fences: one for each permit held, ascending; a negative one is a lower bound.
    """

    last: int
    fences: tuple[int, ...]


class Semaphore(BaseModel):
    """A fixed number of permits per key, all free initially."""

    name = "semaphore"
    functions = {  # noqa: RUF012
        "acquire": "no argument; result: the fence, or false when no permit was free",
        "release": "argument: the fence; result: false when it held no permit",
        "expire": "argument: the fence, or null if unknown; no result",
    }

    def __init__(self, permits: int) -> None:
        self.permits = permits

    def initial(self, key: Hashable) -> Hashable:  # noqa: ARG002
        return Holders(0, ())

    def only_reads(self, operation: Operation) -> bool:
        """A refused operation changes nothing."""
        if operation.function == "expire" or operation.returned == UNKNOWN_RETURN:
            return False
        return operation.result is False

    def check_operation(self, operation: Operation) -> str | None:
        """Fences are whole numbers above 0."""
        function, argument, result = operation[1], operation[3], operation[4]
        if function == "acquire" and not operation.is_unknown and not _is_fence(result):
            if result is False:
                return None
            return f"acquire returns a fence (a whole number above 0) or false, not {result!r}"
        if function == "release" and not _is_fence(argument):
            return f"release expects the fence of the holder, not {argument!r}"
        if function == "expire" and argument is not None and not _is_fence(argument):
            return f"expire expects the fence of the holder or null, not {argument!r}"
        return super().check_operation(operation)

    def step(self, state: Holders, operation: Operation) -> Any:
        """Take a permit with a larger fence, or give one back."""
        if operation.function == "acquire":
            return self._acquire(state, operation)
        argument = operation.argument
        freed = _without(state, argument)
        if operation.function == "expire" or operation.is_unknown:
            return state if freed is None else freed
        if operation.result is False:
            return ILLEGAL if argument in state.fences else state
        return ILLEGAL if freed is None else freed

    def _acquire(self, state: Holders, operation: Operation) -> Any:
        last, fences = state
        fence = operation.result
        is_full = len(fences) >= self.permits
        if operation.is_unknown:
            fence = last + 1
            return state if is_full else Holders(fence, tuple(sorted((*fences, -fence))))
        if fence is False:
            return state if is_full else ILLEGAL
        if is_full or fence <= last:
            return ILLEGAL
        return Holders(fence, tuple(sorted((*fences, fence))))

    def describe_result(self, operation: Operation) -> str:
        """An acquisition returns the fence."""
        if operation.function == "acquire" and not operation.is_unknown and operation.result:
            return f" -> fence {operation.result}"
        return super().describe_result(operation)

    def describe_state(self, state: Holders) -> str:
        """Who holds what, and the last fence."""
        held = [
            f"fence {fence}" if fence > 0 else f"an unknown fence, at least {-fence}"
            for fence in state.fences
        ]
        return f"{'held with ' + ' and '.join(held) if held else 'free'}, last fence {state.last}"


class Lock(Semaphore):
    """A semaphore with one permit."""

    name = "lock"

    def __init__(self) -> None:
        super().__init__(1)


class Mutex(BaseModel):
    """Knossos' mutex: acquire succeeds when it is free, release when it is held."""

    name = "mutex"
    functions = {  # noqa: RUF012
        "acquire": "no argument, no result",
        "release": "no argument, no result",
    }

    def initial(self, key: Hashable) -> Hashable:  # noqa: ARG002
        """Free."""
        return False

    def step(self, state: bool, operation: Operation) -> Any:
        """Held becomes free and free becomes held; unknown outcomes may have been refused."""
        if (operation.function == "release") is state:
            return not state
        return state if operation.is_unknown else ILLEGAL

    def enables(self, change: Operation, waiting: Operation) -> bool:
        """Acquire enables release, and release enables acquire."""
        return change.function != waiting.function

    def describe_state(self, state: bool) -> str:
        return "held" if state else "free"


def _is_fence(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and value > 0


def _without(state: Holders, fence: int | None) -> Holders | None:
    """Free the permit with this fence, or one of unknown fence that it may belong to."""
    last, fences = state
    if fence in fences:
        freed = fences.index(fence)
        return Holders(last, fences[:freed] + fences[freed + 1 :])
    for position, held in enumerate(fences):  # ascending: the largest lower bound first
        if held < 0 and (fence is None or -held <= fence):
            rest = fences[:position] + fences[position + 1 :]
            return Holders(max(last, fence or 0), rest)
    return None
