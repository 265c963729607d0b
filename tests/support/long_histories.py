"""Long register histories of concurrent clients, in every file format."""

import random
from collections.abc import Iterator

Event = tuple[str, int, str, int, int | None, int]  # type, process, function, key, value, time


def events(
    count: int, *, keys: int = 1, clients: int = 5, values: int = 0, is_stale: bool = False
) -> Iterator[Event]:
    """``count`` correct operations; with ``is_stale``, then two writes and a read of the first."""
    draw = random.Random(count).random
    state: dict[int, int | None] = {}
    running: dict[int, tuple[str, int, int | None, bool]] = {}
    started = now = 0
    while started < count or running:
        now += 1
        process = int(draw() * clients)
        if process in running:
            function, key, value, is_applied = running.pop(process)
            if is_applied:
                yield "ok", process, function, key, value, now
                continue
            if function == "write":
                state[key] = value
            running[process] = (function, key, state.get(key), True)
        elif started < count:
            started += 1
            key = int(draw() * keys)
            written = started % values if values else started
            function, value = ("write", written) if draw() < 0.5 else ("read", None)
            running[process] = (function, key, value, False)
            yield "invoke", process, function, key, value, now
    for function, value in [("write", 1), ("write", 2), ("read", 1)] * is_stale:
        yield "invoke", 0, function, 0, None if function == "read" else value, now + 1
        now += 2
        yield "ok", 0, function, 0, value, now


def line(event: Event, form: str = "jsonl") -> str:
    """One event as "jsonl", "edn" or "log"."""
    kind, process, function, key, value, now = event
    if form == "jsonl":
        return (
            f'{{"type":"{kind}","process":{process},"function":"{function}","key":{key},'
            f'"value":{"null" if value is None else value},"time_ns":{now}}}\n'
        )
    pair = f"[{key} {'nil' if value is None else value}]"
    if form == "edn":
        return (
            f"{{:type :{kind}, :process {process}, :f :{function}, :value {pair}, :time {now}}}\n"
        )
    return f"INFO  jepsen.util - {process}\t:{kind}\t:{function}\t{pair}\n"
