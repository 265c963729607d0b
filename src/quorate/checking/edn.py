"""EDN parser for the subset of Clojure's data notation that histories use (see ``knossos.py``).

Maps become dicts, vectors and lists tuples, sets frozensets, and ``nil`` None. Keywords (without
the colon), symbols and characters become strings. Tags (``#jepsen.history.Op{...}``, ``#inst``) are
dropped. Commas are whitespace, ``;`` starts a comment, ``#_`` discards the next value. What
Clojure prints beyond EDN (objects, ratios, ``##Inf``, regular expressions, vars) is ``Opaque``.
Metadata is not supported. No library is used, because the checker depends only on the standard
library.

Invariants:
    * the parser uses an explicit stack, and rejects nesting deeper than DEPTH_MAX
    * every value and every error has a line number
    * nothing is evaluated or resolved
"""

import re
from bisect import bisect_left
from sys import intern
from typing import Any, Final, NoReturn

from quorate.checking.pace import Pace
from quorate.checking.pairing import Opaque
from quorate.errors import BadInput
from quorate.printable import printable

DEPTH_MAX: Final = 64
"""Maximum nesting depth."""

_TOKEN = re.compile(
    r"""[\s,]+ | ;[^\n]* | \#(?![_\#'<]|object\[)[^\s,;"\[\](){}\\]+  # blanks, comments, tags
      | (?P<string>"(?:[^"\\]++|\\.)*+")
      | (?P<discard>\#_)
      | (?P<opaque>\#[\#'][^\s,;"\[\](){}\\]+ | \#"(?:[^"\\]++|\\.)*+" | \#<[^>\n]*+>+)
      | (?P<open>[\[({]|\#\{|\#object\[)
      | (?P<close>[\])}])
      | (?P<character>\\(?:[^\s,;"\[\](){}]+|.))
      | (?P<atom>[^\s,;"\[\](){}\\\#][^\s,;"\[\](){}\\]*)
    """,
    re.VERBOSE | re.DOTALL,
)
_INTEGER = re.compile(r"[+-]?[0-9]+N?\Z")
_FLOAT = re.compile(r"[+-]?[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?M?\Z")
_HEX = re.compile(r"[+-]?0[xX][0-9a-fA-F]+N?\Z")
_RATIO = re.compile(r"[+-]?[0-9]+/[0-9]+\Z")
_NUMBER_DIGITS_MAX = 4000
_WORDS: Final = {"nil": None, "true": True, "false": False}
_ESCAPE = re.compile(r"\\(u[0-9A-Fa-f]{4}|.)", re.DOTALL)
_ESCAPES: Final = {
    "t": "\t", "r": "\r", "n": "\n", "b": "\b", "f": "\f", '"': '"', "\\": "\\",
}  # fmt: skip
_CHARACTERS: Final = {"newline": "\n", "return": "\r", "space": " ", "tab": "\t"}
_CLOSES: Final = {"[": "]", "(": ")", "{": "}", "#{": "}", "#object[": "]"}
_NAMES: Final = {"[": "vector", "(": "list", "{": "map", "#{": "set", "#object[": "object"}
_SHOWN_CHARS = 40

# Nearly every event is a map of simple values; matching it whole is several times faster.
_SCALAR = r'(?:-?[0-9]{1,19}+|:[\w-]++|nil|true|false|"[^"\\]*+")(?![^\s,\]}])'
_VECTOR = rf"\[(?:{_SCALAR} ?){{0,64}}\]"
_SIMPLE = re.compile(rf"{_SCALAR}|\[(?:(?:{_SCALAR}|{_VECTOR}) ?){{0,64}}\]")
_ENTRY = re.compile(rf":([\w-]++) ({_SIMPLE.pattern})")
_SIMPLE_MAP = re.compile(rf"\{{(?::[\w-]++ (?:{_SIMPLE.pattern})[\s,]*+){{1,16}}\}}[\s,]*+")


class _Level:
    """A collection that is being read; ``drops`` counts ``#_`` that wait for their value."""

    __slots__ = ("drops", "items", "offset", "offsets", "opener")

    def __init__(self, opener: str, offset: int) -> None:
        self.opener = opener
        self.offset = offset
        self.items: list[Any] = []
        self.offsets: list[int] = []
        self.drops = 0


def read_edn(text: str, source: str, pace: Pace | None = None) -> list[tuple[int, Any]]:
    """Read the values of a text, or those inside when it is a single vector or list.

    Args:
        text: the whole file.
        source: its name, for messages.
        pace: interrupts the reading.

    Returns:
        Each value with the line on which it begins.

    Raises:
        BadInput: the text is not EDN, is cut off, or nests deeper than DEPTH_MAX.
    """
    return _EdnReader(text, source, pace or Pace()).read()


def read_simple(text: str) -> tuple[bool, Any]:
    """Whether the text is one scalar or short vector, and its value; faster than ``read_edn``."""
    return (True, _simple(text)) if _SIMPLE.fullmatch(text) else (False, None)


def _simple(text: str) -> Any:
    first = text[0]
    if first == ":":
        return intern(text[1:])
    if first == "[":
        return tuple([_simple(item) for item in _SIMPLE.findall(text, 1)])
    if first == '"':
        return text[1:-1]
    return _WORDS[text] if first in "ntf" else int(text)


class _EdnReader:
    """One pass over one text."""

    def __init__(self, text: str, source: str, pace: Pace) -> None:
        self._pace = pace
        self._text = text
        self._source = source
        self._line_feeds = [match.start() for match in pace.each(re.finditer("\n", text))]
        self._levels = [_Level("", 0)]
        self._inside = _Level("", 0)  # the first collection of the top level, when closed

    def read(self) -> list[tuple[int, Any]]:
        offset, end = 0, len(self._text)
        while offset < end:
            self._pace.step()
            match = _SIMPLE_MAP.match(self._text, offset) if len(self._levels) <= 2 else None
            if match is not None:
                entries = _ENTRY.findall(match[0])
                self._add({intern(key): _simple(value) for key, value in entries}, offset)
                offset = match.end()
                continue
            match = _TOKEN.match(self._text, offset)
            if match is None:
                self._refuse_character(offset)
            if match.lastgroup is not None:
                self._take(match.lastgroup, match.group(), offset)
            offset = match.end()
        level = self._levels.pop()
        if self._levels:
            self._refuse(
                self._line_feeds[-1] if self._text.endswith("\n") else end,
                f"the file ends inside the {_NAMES[level.opener]} that begins on line "
                f"{self._line_at(level.offset)}; it is cut off, or a {_CLOSES[level.opener]} is "
                "missing",
            )
        if level.drops:
            self._refuse(end, "nothing follows #_, which drops the next value")
        if len(level.items) == 1 and isinstance(level.items[0], tuple):
            level = self._inside
        placed = self._pace.each(zip(level.offsets, level.items, strict=True))
        return [(self._line_at(at), item) for at, item in placed]

    def _take(self, kind: str, token: str, offset: int) -> None:
        if kind == "atom":
            self._add(_WORDS[token] if token in _WORDS else self._atom(token, offset), offset)
        elif kind == "open":
            if len(self._levels) > DEPTH_MAX:
                self._refuse(offset, f"nested deeper than {DEPTH_MAX}")
            self._levels.append(_Level(token, offset))
        elif kind == "close":
            self._close(token, offset)
        elif kind == "string":
            self._add(self._string(token, offset), offset)
        elif kind == "discard":
            self._levels[-1].drops += 1
        elif kind == "character":
            self._add(_CHARACTERS.get(token[1:], token[1:]), offset)
        else:
            self._add(Opaque(printable(token[:_SHOWN_CHARS])), offset)

    def _add(self, value: Any, offset: int) -> None:
        level = self._levels[-1]
        if level.drops:
            level.drops -= 1
            return
        level.items.append(value)
        level.offsets.append(offset)

    def _close(self, token: str, offset: int) -> None:
        level = self._levels.pop()
        if not self._levels:
            self._refuse(offset, f"{token} closes nothing")
        name, opened = _NAMES[level.opener], self._line_at(level.offset)
        if token != _CLOSES[level.opener]:
            self._refuse(
                offset,
                f"{token} cannot close the {name} that begins on line {opened}; expected "
                f"{_CLOSES[level.opener]}",
            )
        if level.drops:
            self._refuse(offset, f"nothing follows #_, which drops the next value of the {name}")
        if level.opener == "{":
            if len(level.items) % 2:
                self._refuse(
                    offset, f"the map that begins on line {opened} has a key without value"
                )
            keys = map(_hashable, level.items[::2])
            self._add(dict(zip(keys, level.items[1::2])), level.offset)  # noqa: B905
        elif level.opener == "#{":
            self._add(frozenset(map(_hashable, level.items)), level.offset)
        elif level.opener == "#object[":  # has an address, so equal objects print differently
            self._add(Opaque("#object[...]"), level.offset)
        else:
            if len(self._levels) == 1 and not self._levels[0].items:
                self._inside = level
            self._add(tuple(level.items), level.offset)

    def _atom(self, token: str, offset: int) -> Any:
        first = token[0]
        if first == ":":
            if len(token) == 1:
                self._refuse(offset, "a keyword without a name")
            return token[1:]
        if first.isdigit() or (first in "+-" and token[1:2].isdigit()):
            if len(token) <= _NUMBER_DIGITS_MAX:
                if _INTEGER.match(token):
                    return int(token.rstrip("N"))
                if _FLOAT.match(token):
                    return float(token.rstrip("M"))
                if _HEX.match(token) and len(token) <= _NUMBER_DIGITS_MAX // 2:  # longer in decimal
                    return int(token.rstrip("N"), 16)
                if _RATIO.match(token):
                    return Opaque(token[:_SHOWN_CHARS])
            self._refuse(offset, f"{token[:_SHOWN_CHARS]!r} is not a number in a supported format")
        return token

    def _string(self, token: str, offset: int) -> str:
        body = token[1:-1]
        if "\\" not in body:
            return body

        def unescaped(match: re.Match[str]) -> str:
            escape = match.group(1)
            if len(escape) > 1:
                return chr(int(escape[1:], 16))
            if escape not in _ESCAPES:
                self._refuse(offset, f"unknown escape \\{escape} in a string")
            return _ESCAPES[escape]

        return _ESCAPE.sub(unescaped, body)

    def _line_at(self, offset: int) -> int:
        return bisect_left(self._line_feeds, offset) + 1

    def _refuse_character(self, offset: int) -> NoReturn:
        found = self._text[offset : offset + _SHOWN_CHARS].partition("\n")[0]
        if found.startswith('"'):
            self._refuse(offset, f"the string {found!r}... is never closed; is the file cut off?")
        self._refuse(offset, f"not EDN: {found!r}")

    def _refuse(self, offset: int, reason: str) -> NoReturn:
        raise BadInput(self._source, self._line_at(offset), reason)


def _hashable(value: Any) -> Any:
    """A map or set key that Python can keep in a dict; maps inside become pairs."""
    if isinstance(value, dict):
        return tuple((key, _hashable(item)) for key, item in value.items())
    if isinstance(value, tuple):
        return tuple([_hashable(item) for item in value])
    return value
