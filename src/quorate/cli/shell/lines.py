"""Reads the lines of a script, and splits them into words as a POSIX shell does.

``shlex`` does the same in quadratic time: many seconds for a megabyte of data.
"""

import re
from collections.abc import Iterator
from typing import Final, TextIO

from quorate.errors import UsageError

_TOKEN: Final = re.compile(
    r"""(?P<gap>[ \t\r\n]+|\#[^\n]*)
      | (?P<plain>[^ \t\r\n\#'"\\]+)
      | '(?P<single>[^']*)'
      | "(?P<double>(?:[^"\\]++|\\.)*+)"
      | \\(?P<escaped>.)
    """,
    re.VERBOSE | re.DOTALL,
)


def read_lines(stream: TextIO, request_bytes_max: int) -> Iterator[str]:
    """Yield lines that can hold the largest request, even if all of its data is escaped.

    Raises:
        UsageError: a line is longer; earlier ones have been yielded.
    """
    chars_max = 4 * request_bytes_max
    while line := stream.readline(chars_max + 1):
        if len(line) > chars_max:
            raise UsageError(
                f"a line of standard input exceeds {chars_max:,} characters, four times the "
                "nodes' request_max; is it a script?"
            )
        yield line


def split_words(line: str) -> list[str]:
    """The words of a line, without quotes and comments.

    Raises:
        UsageError: a quotation is not closed, or the line ends with a backslash.
    """
    words: list[list[str]] = [[]]
    at = 0
    while at < len(line):
        token = _TOKEN.match(line, at)
        if token is None:
            lacking = "No escaped character" if line[at] == "\\" else "No closing quotation"
            raise UsageError(f"the line is not complete: {lacking}")
        kind, at = str(token.lastgroup), token.end()
        if kind == "gap":
            words.append([])
        else:
            text = token[kind]
            words[-1].append(re.sub(r'\\(["\\])', r"\1", text) if kind == "double" else text)
    return ["".join(parts) for parts in words if parts]
