"""An object that behaves as under release 7f81bcd (docs/reference/compatibility.md#from-7f81bcd).

Calls have no budget and see the context variables of their modules. Arguments and answers pass
through that release's form, but travel by names.
Whenever the state is saved, it first passes through that release's codec, which
converts each value to its annotated type and runs ``__post_init__``.
"""

from typing import Any, ClassVar

from quorate.objects.level1.classes import UNLIMITED_STEPS, Level1Class
from quorate.objects.level1.instance import BYTES_PER_CALL, SMALL_BYTES, perform
from quorate.objects.metering import Meter
from quorate.objects.runner.edits import ChangeMeter
from quorate.objects.runner.live import LiveObject
from quorate.objects.running import Unusable, within
from quorate.objects.value_codec import EXACT
from quorate.objects.wire import ANSWER_BYTES_MAX, CALL_HEAD, failed


class FirstMeter(ChangeMeter):
    """Journals changes, but has no budget and sorts no sets."""

    __slots__ = ()

    def __init__(self, _steps: int) -> None:
        super().__init__(UNLIMITED_STEPS)

    def ordered(self, items: Any, *, is_lazy: bool = True) -> Any:  # noqa: ARG002
        """Return ``items`` unchanged."""
        return items


class FirstObject(LiveObject):
    """See the module. A large object is saved at the intervals that it had in that release."""

    meter_type: ClassVar[Any] = FirstMeter
    _calls = 0
    _calls_max = 1

    def _run(self, call: bytes, meter: Meter, is_query: bool) -> bytes:
        old: Level1Class = self.history.kind.level1
        self.has_changed = False
        name, _, body = call[CALL_HEAD.size :].partition(b" ")
        named, plain = old.owner.methods.get(name), call
        if named is not None and body[:1] == EXACT:
            try:
                plain = call[: -len(body)] + within(call, None, named.plain_arguments, body)
            except Exception as error:
                return failed(f"the arguments do not fit the cluster's {named.usage}: {error}")
        try:
            method, arguments = old.parse(plain)
            it = self.live_object()
        except (ValueError, Unusable) as error:
            return failed(str(error))
        if method.is_query is not is_query:
            what = "query" if method.is_query else "command"
            return failed(f"it is a {what} in the cluster's version of the class")
        meter.is_opaque = not old.owner.is_transparent
        answer = perform(self, old, it, (method, arguments), meter, call)
        self.has_changed = meter.has_changed or not is_query  # each command counts for the interval
        if len(answer) > ANSWER_BYTES_MAX and not is_query:
            return failed("the result may have 64 KiB; use a query; nothing changed")
        return bytes(within(call, None, old.owner.methods[name].exact_answer, answer, body))

    def _is_base_due(self) -> bool:
        self._calls += 1
        return self._calls >= self._calls_max or super()._is_base_due()

    def _save(self, size_max: int) -> str:
        old, it = self.history.kind.level1, self._it
        try:
            data = old.encode(it)
            old.check_depth(data)
            self._it = old.load(data)
        except Exception as error:
            self.error = error
            return str(old.why_unfit(it))
        if reason := super()._save(size_max):
            self._it = it  # the journal is about this one
            return reason
        calls_max = min(2 * self._calls, len(data) // BYTES_PER_CALL)
        self._calls, self._calls_max = 0, calls_max if len(data) >= SMALL_BYTES else 1
        return ""
