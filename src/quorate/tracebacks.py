"""Describes exceptions of users' code without raising another."""

from collections.abc import Callable


def described(error: BaseException, lines_of: Callable[[BaseException], list[str]]) -> str:
    """What a function of ``traceback`` says about an error, or else the name of its class.

    To suggest a name for a missing one, ``traceback`` inspects the user's objects. That can fail,
    for example on a name with a lone surrogate.
    """
    try:
        return "".join(lines_of(error)).strip()
    except Exception:
        return f"{type(error).__name__} (Python cannot describe it)"
