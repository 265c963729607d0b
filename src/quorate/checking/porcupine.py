"""Reader for Jepsen's text logs, such as the etcd logs that Porcupine's tests use.

    INFO  jepsen.util - 0	:invoke	:cas	[1 2]
    INFO [2024-03-13 03:19:15,958] jepsen worker 0 - jepsen.util 0	:fail	:cas	[1 2]
    2024-03-13 03:19:16,021{GMT}	INFO	[jepsen worker 3] jepsen.util: 3	:info	:write	4

The object is usually a register with ``read``, ``write`` and ``cas``. Unlike in Jepsen's EDN, a
``:fail`` of ``:cas`` with its values and no error is a completed operation with result False. A
failed read is dropped, since it changes nothing. For other functions ``:timed-out`` means an
unknown outcome. ``jepsen.py`` has the other conventions.

Lines that are not operations are skipped; one that contains part of an operation is rejected.
"""

import re
from calendar import timegm
from typing import Any, Final, NoReturn

from quorate.checking.edn import read_edn, read_simple
from quorate.checking.history import History
from quorate.checking.jepsen import translate
from quorate.checking.pairing import Pairing, freeze
from quorate.errors import BadInput

LINE_CHARS_MAX: Final = 1 << 20
MODEL: Final = "cas-register"
_LOGGER = "jepsen.util"
_AFTER_LOGGER = r"jepsen\.util(?:\s+-|:)?+\s"
LOG_LINE: Final = re.compile(_AFTER_LOGGER + r"+(\S+)\s+:([a-z]+)\s+:([a-z-]+)\s*(.*)")
"""An operation: process, type, function, and value with optional error."""

_FRAGMENT = re.compile(
    _AFTER_LOGGER + r"*(?:$|[0-9]+\s*(?:$|:)|[0-9]+\t)"
    r"|(?:\b(?:invoke|ok|fail|info)|[0-9]\s+:\w+)\s+:(?:read|write|cas)(?:\s|$)"
    r"|^INFO\s*(?:j[epsn.uti]*)?$"
)
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d)(?:[.,](\d{1,9}))?")
_FIRST_READ = re.compile(r":invoke\s+:read\s+(\[[^\n]* nil\](?!\]))?")
_TIMED_OUT = "timed-out"


def read_etcd_log(text: str, source: str, pairing: Pairing | None = None) -> History:
    """Read a log.

    Args:
        text: the whole file.
        source: its name, for messages.
        pairing: collects the events; by default one without limits.

    Raises:
        BadInput: with the line, what was expected, what was found and what to do.
    """
    pairing = pairing or Pairing(source)
    first_read = _FIRST_READ.search(text)
    reader = _Reader(source, pairing, is_keyed=bool(first_read and first_read[1]))
    for line in pairing.pace.lines(text):
        reader.read(line.strip())
    if not pairing.events:
        raise BadInput(source, 0, "no operation in it; was the log cut off?")
    # Any other lost line breaks the pairing, but a lost last return looks like a crashed client.
    called = pairing.oldest_open_line()
    if 0 < called < reader.skipped:
        pairing.notes.append(
            f"the call on line {called} has no return, so its outcome counts as unknown; later "
            f"lines were skipped (the last is line {reader.skipped}): is one its damaged return?"
        )
    is_register = pairing.functions.keys() <= {"read", "write", "cas"}
    history = translate(pairing.history(), pairing.pace)
    is_register &= all(each.function != "txn" for each in history.operations[:1])
    return history._replace(model=MODEL if is_register else "")


class _Reader:
    """One pass over the lines; ``is_keyed`` if values are pairs of key and value."""

    def __init__(self, source: str, pairing: Pairing, *, is_keyed: bool) -> None:
        self._source = source
        self._pairing = pairing
        self._is_keyed = is_keyed
        self._number = 0
        self._second = ("", 0)  # the latest timestamp, as text and in nanoseconds
        self.skipped = 0  # the last line that was not an operation

    def read(self, line: str) -> None:
        self._number += 1
        if len(line) > LINE_CHARS_MAX:
            self._refuse(f"{len(line):,} characters in one line; at most {LINE_CHARS_MAX:,}")
        match = LOG_LINE.search(line)
        if match is None:
            if _FRAGMENT.search(line):
                self._refuse_damaged(line)
            if line:
                self.skipped = self._number
        elif line.find(_LOGGER) < match.start() or LOG_LINE.search(line, match.start(4)):
            self._refuse_damaged(line)
        elif match[1] != ":nemesis":
            self._add(match, self._time_ns(line[: match.start()]))

    def _add(self, match: re.Match[str], time_ns: int | None) -> None:
        pairing, number = self._pairing, self._number
        process_text, kind, function, rest = match.groups()
        if not process_text.isdecimal() or len(process_text) > 18:
            self._refuse(f"expected a process number; found {process_text[:60]!r}")
        process = int(process_text)
        text, _, error = rest.partition("\t") if kind in ("fail", "info") else (rest, "", "")
        if text in ("", "n", "ni") and (kind, function) in (("ok", "read"), ("invoke", "write")):
            self._refuse_damaged(match.string)
        key, value = None, self._value(text)
        if self._is_keyed and kind in ("invoke", "ok"):
            if not isinstance(value, tuple) or len(value) != 2:
                self._refuse(f"expected [key value], as in the first read; found {text[:60]!r}")
            key, value = value
        if kind == "invoke":
            pairing.invoke(number, process, function, key, value, time_ns)
        elif kind == "ok":
            pairing.check_key(number, process, key)
            pairing.ok(number, process, function, True if function == "cas" else value, time_ns)
        elif kind == "info" or (kind == "fail" and function != "read" and value == _TIMED_OUT):
            pairing.unknown(number, process, function)
        elif kind == "fail" and function == "cas" and not error:
            if not isinstance(value, tuple) and f":{_TIMED_OUT}".startswith(text):
                self._refuse_damaged(match.string)
            pairing.ok(number, process, function, False, time_ns)
        elif kind == "fail":
            pairing.fail(number, process, function)
        else:
            self._refuse(f"expected :invoke, :ok, :fail or :info; found :{kind}")

    def _time_ns(self, prefix: str) -> int | None:
        match = _TIMESTAMP.search(prefix)
        if match is None:
            return None
        if match[1] != self._second[0]:
            try:
                seconds = timegm(tuple(map(int, re.split(r"\D", match[1]))))
            except ValueError:
                self._refuse(f"{match[1]} is not a date")
            self._second = (match[1], seconds * 10**9)
        return self._second[1] + int((match[2] or "").ljust(9, "0"))

    def _value(self, text: str) -> Any:
        is_simple, value = read_simple(text or "nil")
        if is_simple:
            return value
        try:
            (value,) = read_edn(f"({text})", self._source)
            return freeze(value[1])
        except ValueError:  # BadInput, or more than one value
            self._refuse(f"expected one value such as 3, nil or [1 2]; found {text[:60]!r}")

    def _refuse_damaged(self, line: str) -> NoReturn:
        self._refuse(
            "a damaged operation: expected one such as 'jepsen.util - 0 :ok :read 3'; found "
            f"{line[-80:]!r}. Repair the line, or delete it and all lines after it"
        )

    def _refuse(self, reason: str) -> NoReturn:
        raise BadInput(self._source, self._number, reason)
