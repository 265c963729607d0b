"""Log output: rate-limited text or JSON lines on standard error.

    2024-05-01 12:00:00.123 INFO     node 1: message
    {"time":"2024-05-01T10:00:00.123Z","level":"info","node":1,"event":"elected","words":...}

A JSON line has these five keys, then the event's fields. Lines from asyncio have event ``other``.

A thread writes from a bounded queue, so a full pipe cannot block the node; lines that do not fit
are dropped and counted. ``RateBound`` passes ``LINES_MAX`` repeated lines per ``WINDOW_SECONDS``
and counts the rest. CRITICAL lines are never rate-limited.

Invariants:
    * logging never waits for the reader
    * memory is bounded by ``KEYS_MAX`` kinds of lines and ``QUEUE_LINES_MAX`` queued lines
"""

import json
import logging
import sys
from datetime import UTC, datetime
from time import monotonic
from typing import Any

from quorate.background_writer import BackgroundWriter
from quorate.events import LINES_LEFT_OUT, Event
from quorate.node.settings.node_settings import NodeSettings

LINES_MAX = 10
WINDOW_SECONDS = 60.0
KEYS_MAX = 1_000
QUEUE_LINES_MAX = 2_000
FLUSH_SECONDS = 1.0
_LOGGERS = ("quorate", "asyncio")
_OVERFLOW = ("other", "")
_PLAIN = (str, int, float, dict, type(None))


class RateBound:
    """Rate limiter for repeated lines."""

    def __init__(self) -> None:
        self._windows: dict[tuple[str, str], list[float]] = {}  # key -> [begin, lines, left out]
        self.suppressed = 0  # total

    def admits(self, key: tuple[str, str], now_seconds: float) -> bool:
        """Whether a line of this kind may be written now."""
        window = self._windows.get(key)
        if window is None:
            if len(self._windows) >= KEYS_MAX:
                key = _OVERFLOW
            window = self._windows.setdefault(key, [now_seconds, 0, 0])
        if now_seconds - window[0] >= WINDOW_SECONDS and not window[2]:
            window[0], window[1] = now_seconds, 0
        if window[1] < LINES_MAX:
            window[1] += 1
            return True
        window[2] += 1
        self.suppressed += 1
        return False

    def take_suppressed(self, now_seconds: float) -> list[tuple[str, int]]:
        """End expired windows; return their event names and counts of suppressed lines."""
        found = []
        for key in list(self._windows):
            begin, _, suppressed = self._windows[key]
            if now_seconds - begin >= WINDOW_SECONDS:
                del self._windows[key]
                if suppressed:
                    found.append((key[0], int(suppressed)))
        return found


class RateLimit:
    """A logging filter that suppresses repeated lines."""

    def __init__(self) -> None:
        super().__init__()
        self.bound = RateBound()

    def filter(self, record: logging.LogRecord) -> bool:
        """Whether this line is written."""
        return record.levelno >= logging.CRITICAL or self.bound.admits(_key(record), monotonic())

    def report_suppressed(self) -> None:
        """Log the number of suppressed lines for each expired window."""
        for event, count in self.bound.take_suppressed(monotonic()):
            LINES_LEFT_OUT.log(count=count, event=event, seconds=WINDOW_SECONDS)


class EventHandler(RateLimit, logging.Handler):
    """Rate-limits lines and queues them for the writer thread."""

    def __init__(self) -> None:
        super().__init__()
        self._stream = sys.stderr
        self._writer = BackgroundWriter(self._write, QUEUE_LINES_MAX)

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a line; drop it if the queue is full."""
        if not self._writer.put(self.format(record) + "\n"):
            self.bound.suppressed += 1

    def flush(self) -> None:
        """Wait up to ``FLUSH_SECONDS`` for the queue to drain."""
        self._writer.flush(FLUSH_SECONDS)

    def close(self) -> None:
        """Write what is queued and end the thread; closing twice is harmless."""
        self._writer.close(FLUSH_SECONDS)
        super().close()

    def _write(self, lines: list[str]) -> None:
        for line in lines:
            try:
                self._stream.write(line)
                self._stream.flush()
            except OSError, ValueError:
                self.bound.suppressed += 1  # the reader is gone


def _key(record: logging.LogRecord) -> tuple[str, str]:
    event = getattr(record, "event", None)
    if not isinstance(event, Event):
        return record.name, str(record.msg)
    fields: dict[str, Any] = getattr(record, "fields", {})
    return event.name, str(fields[event.key]) if event.key else ""


class TextFormatter(logging.Formatter):
    """``2024-05-01 12:00:00.123 INFO     node 1: message``; a traceback follows on more lines."""

    def __init__(self, node_id: int) -> None:
        super().__init__(f"%(asctime)s %(levelname)-8s node {node_id}: %(message)s")
        self.default_msec_format = "%s.%03d"


class JsonFormatter(logging.Formatter):
    """One JSON object per line; a traceback is part of ``words``."""

    def __init__(self, node_id: int) -> None:
        super().__init__("%(message)s")
        self._node_id = node_id

    def format(self, record: logging.LogRecord) -> str:
        """One line."""
        event = getattr(record, "event", None)
        line: dict[str, Any] = {
            "time": json_time(record.created),
            "level": record.levelname.lower(),
            "node": self._node_id,
            "event": event.name if isinstance(event, Event) else "other",
            "words": super().format(record),
        }
        for name, value in getattr(record, "fields", {}).items():
            line.setdefault(name, value if isinstance(value, _PLAIN) else str(value))
        return json.dumps(line, separators=(",", ":"), default=str)


def json_time(seconds: float) -> str:
    """A Unix time as ``2024-05-01T10:00:00.123Z``."""
    text = datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")
    return text.replace("+00:00", "Z")


def configure_logging(settings: NodeSettings) -> EventHandler:
    """Install and return the handler; call its ``report_suppressed`` periodically."""
    handler = EventHandler()
    set_format(handler, settings)
    for name in _LOGGERS:
        logger = logging.getLogger(name)
        logger.handlers[:] = [handler]
        logger.propagate = False
    set_log_level(settings.log_level)
    return handler


def set_format(handler: logging.Handler, settings: NodeSettings) -> None:
    """From now on write lines in the format, and with the node id, of these settings."""
    formatters = {"text": TextFormatter, "json": JsonFormatter}
    handler.setFormatter(formatters[settings.log_format](settings.node_id))


def set_log_level(level: str) -> None:
    """From now on write lines of this level and above."""
    for name in _LOGGERS:
        logging.getLogger(name).setLevel(level.upper())


def levels() -> dict[str, int]:
    """The level of each logger of this process, for a runner."""
    loggers = [logging.root, *list(logging.root.manager.loggerDict.values())]
    return {it.name: it.level for it in loggers if isinstance(it, logging.Logger)}


def set_levels(by_name: dict[str, int]) -> None:
    """In a runner, take the ``levels`` of its node."""
    for name, level in by_name.items():
        if (logger := logging.getLogger(name)).level != level:
            logger.setLevel(level)


def pass_on(fields: dict[str, object]) -> None:
    """Give this process's handlers a record that users' code has logged in a runner."""
    record = logging.makeLogRecord(fields)
    logging.getLogger(record.name).callHandlers(record)
