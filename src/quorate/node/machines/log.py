"""One log for a machine and its nodes; each line says whose it is.

    2024-05-01 12:00:00.123 INFO     machine db1: message
    2024-05-01 12:00:00.123 INFO     group 3 node 1: message

A JSON line has the key ``machine``, and a node's also ``group``.
"""

import json
import logging
import re
from typing import Final

from quorate.node.event_log import configure_logging
from quorate.node.settings.node_settings import NodeSettings

_WHO: Final = re.compile(r"(\d{4}-\S+ \S+ [A-Z]+ +)(node \d+: )")


class MachineLog(logging.Formatter):
    """Installs the process's log handler, and formats its lines."""

    def __init__(self, name: str, own: NodeSettings) -> None:
        super().__init__()
        self.handler = configure_logging(own)
        self._name, self._is_json = name, own.log_format == "json"
        self._plain = self.handler.formatter or logging.Formatter()
        self.handler.setFormatter(self)

    def pass_on(self, group: int, line: str) -> None:
        """Write a node's line, which that node has filtered and rate-limited."""
        self.handler.emit(logging.makeLogRecord({"msg": line, "group": group}))

    def format(self, record: logging.LogRecord) -> str:
        """One line."""
        group: int = getattr(record, "group", 0)
        line = str(record.msg) if group else self._plain.format(record)
        if not self._is_json:
            found = _WHO.match(line)
            if found is None:
                return f"group {group}: {line}"
            who = f"group {group} {found[2]}" if group else f"machine {self._name}: "
            return found[1] + who + line[found.end() :]
        try:
            fields = dict(json.loads(line))
        except ValueError, TypeError:  # such as a traceback
            fields = {"level": "error", "event": "other", "words": line}
        fields |= {"group": group} if group else {"node": 0}
        return json.dumps({"machine": self._name, **fields}, separators=(",", ":"))
