"""The exception for a request that is answered with an error code.

The code that parsed the request turns it into a reply. It is raised before any change, so the
request had no effect (a multi undoes its earlier parts).
"""

from __future__ import annotations


class Refused(Exception):
    """The request is answered with ``code`` (an ``ErrorCode``); nothing was changed."""

    __slots__ = ("code",)

    def __init__(self, code: int) -> None:
        super().__init__(code)
        assert code < 0
        self.code = int(code)
