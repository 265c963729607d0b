"""The steps of the workloads of feeds, and how a seed draws them. workloads.md has the verbs.

Writes come in bursts on a few znodes, and readers act within those, so that pages meet changes.
"""

from typing import Final

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import FAULTS
from quorate.lab.simulation.units import parse_whole
from quorate.lab.simulation.workloads.programs import PROCESS_STEPS
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.workloads.syntax import at_least

EDGES: Final = ("below", "floor", "ahead")
_ZNODE: Final = r"(/[a-y][a-z0-9]{0,20}){1,9}"
STEPS: Final = PROCESS_STEPS.extended(
    {
        "settings": "timeout= hangup= request= entry= member operator",
        "write": "CHANGE CHANGE... refused",
        **dict.fromkeys(("call", "merge", "cache", "spread"), "ZNODE"),
        "protect": "ZNODE WHO",
        "grant": "ZNODE WHO",
        "place": "ZNODE GROUP",
        "mirror": "TOP think= wait=",
        "peek": "EDGE",
        **dict.fromkeys(("login", "cancel", "reopen"), ""),
    },
    ZNODE=f"{_ZNODE}  # such as /f/a",
    TOP=f"/|{_ZNODE}  # such as /f/a",
    CHANGE=f"(put|drop|secret|ephemeral|ttl):{_ZNODE}  # such as put:/f/a",
    WHO="anyone|member|operator",
    GROUP="[1-9]",
    EDGE="|".join(EDGES),
    entry=at_least("1", parse_whole),
    wait=at_least("1ms"),
)

_FOLDERS: Final = ("/f/a", "/f/a", "/f/b", "/f/a/c")
_LEAVES: Final = (*(f"{it}/{name}" for it in _FOLDERS[1:] for name in "xyw"), "/f/ab", "/fa")
_TOPS: Final = ("/f", "/f", "/f", "/f/a", "/f/a", "/")
_WHO: Final = ("anyone", "anyone", "member", "operator")
_BURST_EVERY_US: Final = 250 * MS


class FeedPlan(StepPlan):
    """Clients 1 and 2 are operators, who write; all but the first keep mirrors."""

    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        self._kinds = ["put"] * 4 + ["drop", *rng.some(("secret", "ephemeral", "ttl"), 2)]
        for client in range(1, scenario.clients + 1):
            self._settings(0, client)
            for top in rng.some(_TOPS, rng.between(1, 2)) if client > 1 else ():
                pace = self._maybe(0.3, f"think={self._span(5, 100)}")
                pace += self._maybe(0.4, f"wait={rng.between(20, 300)}ms")
                self._add(rng.draw(scenario.duration_us // 4), client, f"mirror {top}{pace}")
        self._add(0, 1, "write " + " ".join(f"put:{it}" for it in _LEAVES))
        rare = (self._protect, self._grant, self._login, self._use_recipe, self._replace)
        others = [self._read, self._read, self._hit, *rng.some(rare, rng.between(2, 5))]
        others += [self._move] * (scenario.groups > 1)
        for _ in range(scenario.duration_us // _BURST_EVERY_US):
            at_us = rng.between(scenario.duration_us // 8, scenario.duration_us)
            span_us = rng.pick((2, 10, 50)) * MS
            for _ in range(rng.draw(8)):
                self._write(at_us + rng.draw(span_us))
            for _ in range(rng.between(1, 4)):
                rng.pick(others)(at_us + rng.draw(span_us))

    def _settings(self, at_us: int, client: int) -> None:
        who = " operator" if client <= 2 else self._maybe(0.4, "member")
        options = self._maybe(0.5, "hangup=100ms") + self._maybe(0.3, "request=300ms")
        entry = self._rng.between(1, self._scenario.groups)
        self._add(at_us, client, f"settings entry={entry}{who}{options}")

    def _operate(self, at_us: int, text: str) -> None:
        self._add(at_us, self._rng.between(1, min(2, self._scenario.clients)), text)

    def _reader(self) -> int:
        return max(self._client(), self._client())

    def _znode(self) -> str:
        return self._rng.pick((*_LEAVES, *_FOLDERS) if self._rng.chance(0.97) else ("/f",))

    def _write(self, at_us: int) -> None:
        rng, path, changes = self._rng, self._znode(), []
        for _ in range(rng.pick((1, 1, 1, 2, 3, 6))):
            path, kind = path if rng.chance(0.3) else self._znode(), rng.pick(self._kinds)
            changes.append(f"{kind}:{rng.pick(_LEAVES) if kind == 'ephemeral' else path}")
        self._operate(at_us, f"write {' '.join(changes)}{self._maybe(0.08, 'refused')}")

    def _replace(self, at_us: int) -> None:
        """Give a folder other readers and the same children, while a reader may be loading it."""
        folder = self._rng.pick(_FOLDERS)
        children = " ".join(f"put:{it}" for it in _LEAVES if it.startswith(f"{folder}/"))
        self._operate(at_us, f"write drop:{folder} {children}")
        self._add(at_us + 20 * MS, self._reader(), "peek below")
        self._operate(at_us + 19 * MS + self._rng.draw(2 * MS), f"write secret:{folder} {children}")

    def _use_recipe(self, at_us: int) -> None:
        for _ in range(2):
            self._operate(at_us, self._rng.pick(("call /f/o", "merge /f/m", "cache /f/ab")))

    def _protect(self, at_us: int) -> None:
        self._operate(at_us, f"protect {self._znode()} {self._rng.pick(_WHO)}")

    def _grant(self, at_us: int) -> None:
        rng = self._rng
        self._operate(at_us, f"grant {rng.pick(('/f', '/f', '/f/a'))} {rng.pick(_WHO)}")
        self._operate(at_us + rng.draw(rng.pick((10, 300)) * MS), "grant /f anyone")

    def _move(self, at_us: int) -> None:
        rng, path = self._rng, self._rng.pick(("/f", "/f", "/f", "/f", "/f/a", "/fa"))
        away = f"place {path} {rng.between(2, self._scenario.groups)}"
        self._operate(at_us, "spread /f/b" if rng.chance(0.04) else away)
        if path != "/fa":
            self._operate(at_us + rng.draw(800 * MS), f"place {path} 1")

    def _login(self, at_us: int) -> None:
        if self._rng.chance(0.5):
            self._add(at_us, self._reader(), "login")
        else:
            self._settings(at_us, client := self._reader())
            self._add(at_us, client, f"kill for={self._span(50)}")

    def _read(self, at_us: int) -> None:
        text = self._rng.pick(("cancel", "reopen", *(f"peek {edge}" for edge in EDGES)))
        self._add(at_us, self._reader(), text)

    def _hit(self, at_us: int) -> None:
        verb = self._rng.pick((*FAULTS, "reset", "reset"))
        lag = f" by={self._span(5, 50)}" if verb == "lag" else ""
        self._add(at_us, self._client(), f"{verb} for={self._span(10, 100, 400, 2_000)}{lag}")
