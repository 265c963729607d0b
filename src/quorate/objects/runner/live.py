"""One object in a runner: it runs calls as ``Instance`` does, and says what each has changed.

Invariants:
    * ``history`` is what the nodes have once they have taken all changes of this object
    * a change refers only to a base that this object has saved itself, and to the changes since
"""

from traceback import walk_tb
from typing import TYPE_CHECKING, Any, ClassVar, Final

from quorate.objects.instance import TOO_LARGE, Instance
from quorate.objects.metering import Meter
from quorate.objects.runner.edits import ChangeMeter, change_of
from quorate.objects.running import Copy, History, Unusable
from quorate.objects.values import Unfit
from quorate.objects.values.changes import Numbers
from quorate.objects.wire import BASE_BYTES_MAX, STATE_BYTES_MAX, place_in

if TYPE_CHECKING:
    from quorate.objects.active import ActiveClass

SMALL_BYTES: Final = 512
"""A smaller state is sent whole after every command."""
CHANGES_MAX: Final = 2_000
"""A base follows so many changes, or changes of half its size: a node may have to apply all."""


class LiveObject(Instance):
    """See the module.

    Attributes:
        whole_bytes: a state of fewer bytes is sent whole after every command.
        change, is_base: what the latest command has changed, if anything, and in which form.
        place: where the latest call was that has run out of steps.
    """

    meter_type: ClassVar[Any] = ChangeMeter

    def __init__(self, active: ActiveClass, path: bytes, history: History) -> None:
        super().__init__(active, path, history._replace(kind=active.kind, saved=history.base))
        self.whole_bytes = SMALL_BYTES
        self.change, self.is_base, self.place = b"", False, ""
        self.size_bound = len(history.base)
        self._copy = Copy()
        self._numbers: Numbers | None = None
        self._changes_bytes = 0

    @property
    def size_bytes(self) -> int:
        """At least the size of the state, if the latest command has changed it."""
        return self.size_bound

    def take(self, changes: list[bytes]) -> None:
        """Follow the changes that another runner has made."""
        self.history.calls.extend(changes)
        self._it = self._numbers = None

    def base(self) -> bytes:
        """Return the present state as a base."""
        history = self.history
        if not history.calls:
            return history.base
        base: bytes = history.kind.layout.save(Copy().of(history), BASE_BYTES_MAX)[0]
        return base

    def live_object(self) -> Any:
        """Return the instance of the user's class, decoding it if necessary."""
        if self._it is None:
            try:
                self._it = self._copy.of(self.history)
            except Unfit as error:
                raise Unusable(str(error)) from None
        return self._it

    def _note_spent(self) -> None:
        steps = walk_tb(None if self.error is None else self.error.__traceback__)
        frames = [(frame.f_code.co_filename, line) for frame, line in steps]
        self.place = place_in(self.history.kind.code.texts, reversed(frames))
        super()._note_spent()

    def _undo(self, meter: Meter) -> None:
        super()._undo(meter)
        if self._it is None:
            self._copy, self._numbers = Copy(), None

    def _commit(self, call: bytes, meter: Any, size_max: int) -> str:  # noqa: ARG002
        history, numbers = self.history, self._numbers
        self._numbers = None  # also if the command is undone: the tracker has seen it
        if numbers is not None and not meter.is_opaque and not self._is_base_due():
            growth = self._tracker.growth(meter.touched)
            if growth >= 0 and self.size_bound + growth <= size_max:
                change = change_of(meter, numbers, max(len(history.base), SMALL_BYTES))
                if change is not None:
                    history.calls.extend([change] if change else [])
                    self.change, self.is_base, self._numbers = change, False, numbers
                    self.size_bound += growth
                    self._changes_bytes += len(change)
                    return ""
        return self._save(size_max)

    def _is_base_due(self) -> bool:
        history = self.history
        return len(history.calls) >= CHANGES_MAX or 2 * self._changes_bytes > len(history.base)

    def _save(self, size_max: int) -> str:
        kind, before, changes, shape, version, _, _ = self.history
        base = kind.layout.save_flat(self._it)
        if 0 < len(base) < min(self.whole_bytes, size_max) and not changes:  # needs no tracker
            self.counted = self.size_bound = len(base)
            if base != before:
                self.history = History(kind, base, [], shape, version, base)
                self.change, self.is_base = base, True
            return ""
        try:
            base, tracker = kind.layout.save(self._it, max(STATE_BYTES_MAX, self.size_bound))
        except Unfit as error:
            self.refused_bytes = error.size_bytes and STATE_BYTES_MAX + 1
            return TOO_LARGE if error.size_bytes else str(error)
        except BaseException as error:  # from a key's ``__hash__`` or ``__eq__``
            self.error = error
            return "the object cannot be saved"
        if len(base) > size_max and len(base) > len(self.base()):  # a large one may still shrink
            self.refused_bytes = min(len(base), STATE_BYTES_MAX + 1)
            return TOO_LARGE
        self.counted = self.size_bound = len(base)
        if self._copy.it is not None:
            self._copy = Copy()
        if changes or base != before:
            self.history = History(kind, base, [], shape, version, base)
            self.change, self.is_base = base, True
        if tracker.shares_globals:
            self._it = None
        elif len(base) >= self.whole_bytes:
            self._tracker, self._changes_bytes = tracker, 0
            self._numbers = Numbers(kind.layout.catalog, tracker.numbers)
        return ""
