"""Reader for Jepsen and Knossos histories: EDN maps, in a vector, a list or one per line.

    {:process 3, :type :invoke, :f :cas, :value [1 2], :time 99286665244}
    {:process 3, :type :info,   :f :cas, :value [1 2], :error :timed-out}

``:fail`` means that the operation did not take effect; ``:info`` or a missing return means that the
outcome is unknown. ``:nemesis`` events are skipped. Porcupine's key-value tests add a ``:key``.

The model is inferred from the function names. An ``:ok`` of ``cas`` repeats the argument; its
result becomes True. ``jepsen.py`` has the other conventions.
"""

from contextlib import suppress
from typing import Any, Final, NoReturn

from quorate.checking.edn import read_edn
from quorate.checking.history import History
from quorate.checking.jepsen import NO_ARGUMENT, translate
from quorate.checking.jsonl import result_of
from quorate.checking.pairing import Pairing, freeze
from quorate.errors import BadInput

_KINDS: Final = {"invoke": "invoke", "ok": "ok", "fail": "fail", "info": "unknown"}
_VOCABULARIES: Final = (
    ("register", frozenset(["read", "write"])),
    ("cas-register", frozenset(["read", "write", "cas"])),
    ("mutex", frozenset(["acquire", "release"])),
    ("multi-register", frozenset(["txn"])),
    ("kv", frozenset(["get", "put", "append"])),
)
_SHOWN_CHARS = 60
_NEMESIS = "nemesis"


def read_knossos(text: str, source: str, pairing: Pairing | None = None) -> History:
    """Read a history.

    Args:
        text: the whole file.
        source: its name, for messages.
        pairing: collects the events; by default one without limits.

    Raises:
        BadInput: with the line, what was expected, what was found and what to do.
    """
    pairing = pairing or Pairing(source)
    reader = _Reader(source, pairing)
    events = read_edn(text, source, pairing.pace)
    if not events:
        raise BadInput(source, 0, "no event in it; was the history recorded?")
    events.reverse()
    while events:  # frees each map once it is read
        pairing.pace.step()
        reader.read(*events.pop())
    history = translate(pairing.history(), pairing.pace)
    return history._replace(model=_model(pairing, history))


def _model(pairing: Pairing, history: History) -> str:
    """Infer the model from the functions called; "" if none or several match."""
    called = set(pairing.functions)
    if history.operations and history.operations[0].function == "txn":
        called = called - {"read", "write"} | {"txn"}
    acquired = [it for it in history.operations if it.function == "acquire"]
    if not called or any(it.result is not None for it in acquired):
        return ""  # the results could be fences or permits
    return next((name for name, functions in _VOCABULARIES if called <= functions), "")


class _Reader:
    """One pass over the maps."""

    def __init__(self, source: str, pairing: Pairing) -> None:
        self._source = source
        self.pairing = pairing

    def read(self, line: int, fields: Any) -> None:
        if not isinstance(fields, dict):
            self._refuse(
                line,
                "expected a map, {:process 1, :type :invoke, :f :read, :value nil}; found "
                f"{_shown(fields)}",
            )
        process = fields.get("process")
        if process == _NEMESIS:
            return
        if isinstance(process, bool) or not isinstance(process, (int, str)):
            self._refuse(line, f":process must be a number or a string; found {_shown(process)}")
        kind = _KINDS.get(str(fields.get("type")))
        if kind is None:
            kinds = ", ".join(f":{name}" for name in _KINDS)
            self._refuse(line, f":type must be one of {kinds}; found {_shown(fields.get('type'))}")
        function = fields.get("f")
        if not isinstance(function, str):
            self._refuse(line, f":f must be a name such as :read; found {_shown(function)}")
        time_ns = fields.get("time")
        if time_ns is not None and not isinstance(time_ns, int):
            self._refuse(line, f":time must be an integer (nanoseconds); found {_shown(time_ns)}")
        pairing = self.pairing
        key, value = fields.get("key"), fields.get("value")
        if kind == "fail":
            pairing.fail(line, process, function)
        elif kind == "unknown":
            pairing.unknown(line, process, function)
        elif kind == "invoke":
            argument = None
            if function not in NO_ARGUMENT:
                argument = self._freeze(line, ":value", value)
            elif value is not None:
                with suppress(ValueError):  # a map or a set names no key
                    argument = freeze(value)
            key = self._freeze(line, ":key", key)
            pairing.invoke(line, process, function, key, argument, time_ns)
        else:
            if key is not None:
                pairing.check_key(line, process, self._freeze(line, ":key", key))
            result = result_of(pairing, process, self._freeze(line, ":value", value))
            pairing.ok(line, process, function, result, time_ns)

    def _freeze(self, line: int, name: str, value: Any) -> Any:
        try:
            return freeze(value)
        except ValueError as error:
            self._refuse(line, f"{name}: {error}")

    def _refuse(self, line: int, reason: str) -> NoReturn:
        raise BadInput(self._source, line, reason)


def _shown(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= _SHOWN_CHARS else text[:_SHOWN_CHARS] + "..."
