"""The Python side of the playground's web worker: requests and replies are JSON."""

import json
from collections.abc import Callable
from typing import Any

from quorate.errors import UsageError
from quorate.lab.lessons.play.replay import replay
from quorate.lab.lessons.playground import Playground


class Bridge:
    """Holds one run; ``report`` is told how many commands of how many it has replayed."""

    def __init__(self, report: Callable[[int, int], None]) -> None:
        self._report = report
        self._play: Playground
        self._lines_sent = 0

    def answer(self, text: str) -> str:
        """Start a run with ``setup`` and ``commands``, or ``do`` a command; reply with the news.

        The reply to ``replay`` compares a broken run with the same commands under its rule.
        """
        request = json.loads(text)
        if "replay" in request:
            return json.dumps({"outcome": self._replay()})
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

    def _replay(self) -> dict[str, Any] | None:
        if (found := replay(self._play)) is None:
            return None
        sides = {"off": (found.off, self._play), "on": (found.on, found.play)}
        return {
            "headline": found.headline,
            "parts": found.parts,
            "parts_us": found.parts_us,
            "skipped": found.skipped,
            "survives": found.survives,
            "solves": self._play.task if found.survives else None,
            **{
                name: {**ending._asdict(), "setup": play.setup, "commands": play.commands}
                for name, (ending, play) in sides.items()
            },
        }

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
