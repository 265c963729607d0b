"""The Python side of the playground's web worker: requests and replies are JSON."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from quorate.errors import UsageError
from quorate.lab.lessons.playground import Playground


class Bridge:
    """Holds one run; ``report`` is told how many commands of how many it has replayed."""

    def __init__(self, report: Callable[[int, int], None]) -> None:
        self._report = report
        self._play: Playground
        self._lines_sent = 0

    def answer(self, text: str) -> str:
        """Start a run with ``setup`` and ``commands``, or ``do`` a command; reply with the news."""
        request = json.loads(text)
        try:
            reply = self._open(**request) if "setup" in request else self._do(request["do"])
        except UsageError as error:
            return json.dumps({"error": str(error)})
        play = self._play
        lines = play.page_lines(self._lines_sent + 1)
        self._lines_sent += len(lines)
        reply |= {"head": json.loads(play.page_head), "lines": list(map(json.loads, lines))}
        reply |= {"commands": play.commands, "digest": play.digest, "state": play.state()}
        return json.dumps(reply)

    def _do(self, line: str) -> dict[str, Any]:
        return {"text": self._play.do(line)}

    def _open(self, setup: dict[str, Any], commands: list[str]) -> dict[str, Any]:
        self._play, self._lines_sent = Playground(**setup), 0
        for done, line in enumerate(commands):
            self._report(done, len(commands))
            try:
                self._play.do(line)
            except UsageError as error:
                return {"error": f"the run stops before command {done + 1}: {error}"}
        return {}
