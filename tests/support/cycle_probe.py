"""A node that freezes its objects every millisecond, and tells which of them it has leaked.

    python -P cycle_probe.py REPORT asyncio|uvloop serve ...

SIGUSR2 writes the frozen cycles that have died since the last one. The first starts the freezing.
"""

import asyncio
import gc
import json
import runpy
import signal
import sys
from collections import Counter
from pathlib import Path


def name_of(thing: object) -> str:
    if code := getattr(thing, "f_code", None) or getattr(thing, "__code__", None):
        return f"{type(thing).__name__} {code.co_qualname}"
    return type(thing).__name__


def keep_freezing() -> None:
    gc.collect()  # the node freezes the survivors
    asyncio.get_running_loop().call_later(0.001, keep_freezing)


def report(path: Path) -> None:
    if gc.isenabled():
        gc.disable()
        keep_freezing()
    gc.collect()
    known = len(gc.garbage)
    gc.unfreeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    path.with_suffix(".new").write_text(json.dumps(Counter(map(name_of, gc.garbage[known:]))))
    path.with_suffix(".new").replace(path)


def install(path: Path) -> None:
    signal.signal(
        signal.SIGUSR2, lambda *_: asyncio.get_running_loop().call_soon_threadsafe(report, path)
    )


if __name__ == "__main__":
    install(Path(sys.argv.pop(1)))
    if sys.argv.pop(1) == "asyncio":
        sys.modules["uvloop"] = None
    runpy.run_module("quorate", run_name="__main__")
