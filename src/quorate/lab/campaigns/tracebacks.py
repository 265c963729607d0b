"""Shortens a traceback to the lines that tell a user where their code raised."""

import sysconfig
import traceback
from pathlib import Path

FRAMES_SHOWN = 3
_OURS = str(Path(__file__).parents[2]) + "/"
LIBRARIES = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")), _OURS, "<")
_CALLERS = tuple(
    _OURS + part
    for part in (
        *("lab/simulation", "lab/campaigns", "lab/user_classes"),
        *("objects/metering", "objects/instance", "objects/run"),
    )
)
"""Ours that stand between a test and its code, or between two frames of that code."""


def where(error: BaseException) -> str:
    """The lines outside quorate that led to an error, in brackets."""
    frames = list(traceback.extract_tb(error.__traceback__))
    frames = (
        [frame for frame in frames if not frame.filename.startswith(LIBRARIES)]
        or [frame for frame in frames if not frame.filename.startswith(_CALLERS)]
    )[-FRAMES_SHOWN:]
    path = " > ".join(f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames)
    return f" ({path})" if path else ""
