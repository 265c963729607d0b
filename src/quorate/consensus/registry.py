"""Engine registry: the only module that knows which engines exist.

``replication/`` asks for an engine by the name in the settings and sees nothing but the Engine
interface; a new engine is one line here.
"""

from __future__ import annotations

from typing import cast

from quorate.consensus.engine import Draw, Engine
from quorate.consensus.entry import Recovered
from quorate.consensus.membership import Configuration
from quorate.consensus.settings import EngineSettings
from quorate.errors import SettingsError


def create_engine(
    name: str,
    *,
    node_id: int,
    configuration: Configuration,
    recovered: Recovered,
    settings: EngineSettings,
    draw: Draw,
    now_ms: int,
) -> Engine:
    """Create the engine called ``name`` for one node, from its recovered state.

    ``configuration`` is the bootstrap membership, used until the log or a snapshot replaces it.

    Raises:
        SettingsError: no engine has this name.
    """
    if name == "raft":
        from quorate.consensus.raft.engine import RaftEngine  # noqa: PLC0415 - registry

        return RaftEngine(
            node_id=node_id,
            configuration=configuration,
            recovered=recovered,
            settings=settings,
            draw=draw,
            now_ms=now_ms,
        )
    raise SettingsError(f"unknown engine {name!r}; known engines: raft")


def check_steps(name: str, engine: Engine) -> Engine:
    """Wrap an engine in its own invariants, checked around every step: slow, for tests.

    Raises:
        SettingsError: no engine has this name.
    """
    if name == "raft":
        from quorate.consensus.common.invariants import CheckedEngine  # noqa: PLC0415 - registry

        return cast("Engine", CheckedEngine(engine))
    raise SettingsError(f"unknown engine {name!r}; known engines: raft")


def describe_hard_state(data: bytes | None) -> str:
    """Describe an engine's hard state, for tools that inspect a data directory."""
    if data is None:
        return "no vote yet"
    from quorate.consensus.common import codec  # noqa: PLC0415 - registry

    words = codec.describe_hard_state(data)
    return words or f"a state of {len(data)} bytes that no known engine wrote"
