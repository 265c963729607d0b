"""The exceptions for a request that is answered with an error code, or has to wait.

The code that parsed the request turns an error into a reply. Each is raised before any change, so
the request had no effect (a multi undoes its earlier parts).
"""


class Refused(Exception):
    """The request is answered with ``code`` (an ``ErrorCode``); nothing was changed."""

    __slots__ = ("code",)

    def __init__(self, code: int) -> None:
        super().__init__(code)
        assert code < 0
        self.code = int(code)


class Misplaced(Refused):
    """The request does not fit the shards. Of a multi it refuses the whole, not a part."""

    __slots__ = ()


class Blocked(Exception):
    """A write must wait for the lock of ``path``, or for its effect (``parking.py``).

    Nothing was changed, and there is no reply.
    """

    __slots__ = ("path",)

    def __init__(self, path: bytes) -> None:
        super().__init__(path)
        self.path = path
