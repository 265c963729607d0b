"""An object of a class with behaviour 1, in a runner (``behaviour.py``).

That behaviour passed the state through the codec of level 1 after a command, which converted each
value to its annotated type and made copies of shared values. A command fails here if that would
have changed the state, because later answers could differ.
"""

from typing import Any, Final

from quorate.migration.behaviour import STEP
from quorate.objects.runner.live import LiveObject
from quorate.objects.wire import BASE_BYTES_MAX

_DIFFERS: Final = (
    "the class has behaviour 1, which this release lacks. That would have altered this state: it "
    "converted values to their annotated types and datetimes to UTC, and copied an object that is "
    f"stored twice or is a module's constant. If the class does not rely on that, {STEP}"
)


class CheckedObject(LiveObject):
    """Commits only the states that behaviour 1 would have left as they are."""

    def _commit(self, call: bytes, meter: Any, size_max: int) -> str:
        kind = self.history.kind
        try:
            converted = kind.level1.load(kind.level1.encode(self._it))
            mine, theirs = (kind.layout.save(it, BASE_BYTES_MAX)[0] for it in (self._it, converted))
        except Exception:  # behaviour 1 refused such a state too
            return _DIFFERS
        return super()._commit(call, meter, size_max) if mine == theirs else _DIFFERS
