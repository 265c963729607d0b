"""Engine registry: the only module that knows which engines exist.

``replication/`` asks for an engine by the name in the settings and sees nothing but the Engine
interface; a new engine is one line here.
"""

from importlib import import_module
from typing import Final, cast

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import Draw, Engine
from quorate.consensus.entry import Recovered
from quorate.consensus.inspection import Inspector
from quorate.consensus.raft import codec
from quorate.consensus.settings import EngineSettings
from quorate.errors import CorruptData, SettingsError, WrongDirectory

ENGINES: Final = {
    "raft": ("quorate.consensus.raft", "RaftEngine"),
    "paxos": ("quorate.consensus.study.paxos", "PaxosEngine"),
    "zab": ("quorate.consensus.study.zab", "ZabEngine"),
}
"""Each engine's package, and the class in its ``engine.py``."""

DEFAULT_ENGINE: Final = "raft"
"""The others are for study."""


def has_fixed_membership(name: str) -> bool:
    """Whether the engine called ``name`` refuses every change of members and their addresses."""
    return name != DEFAULT_ENGINE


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
        CorruptData: the recovered state is inconsistent.
        WrongDirectory: another engine wrote the recovered state.
    """
    if name not in ENGINES:
        raise SettingsError(f"unknown engine {name!r}; known engines: {', '.join(ENGINES)}")
    check_writer(name, recovered.hard_state)
    # By name, so that only the engine in use is loaded.
    package, class_name = ENGINES[name]
    engine_class = getattr(import_module(f"{package}.engine"), class_name)
    engine: Engine = engine_class(
        node_id=node_id,
        configuration=configuration,
        recovered=recovered,
        settings=settings,
        draw=draw,
        now_ms=now_ms,
    )
    return engine


def check_writer(name: str, hard_state: bytes | None) -> None:
    """Check that the engine called ``name`` wrote this hard state, if there is one.

    Raises:
        CorruptData: no known engine wrote it.
        WrongDirectory: another one did.
    """
    writer = engine_of(hard_state)
    if writer is None and hard_state is not None:
        raise CorruptData("hard state", 0, "no known engine wrote it; rebuild this node")
    if writer not in (None, name):
        raise WrongDirectory(
            f"this data directory was written by the {writer} engine, not by {name}: start with "
            f"--engine {writer}, or use another directory (docs/learning/engines.md)"
        )


def inspector(name: str) -> Inspector:
    """What describes the state and messages of the engine called ``name``."""
    if name not in ENGINES:
        return Inspector()
    found: Inspector = import_module(f"{ENGINES[name][0]}.inspection").INSPECTOR
    return found


def engine_of(hard_state: bytes | None) -> str | None:
    """The engine that wrote this hard state; None if no known one did."""
    head, suffix = codec.split_hard_state(hard_state or b"")
    if codec.decode_hard_state(head) is None:
        return None
    if not suffix:
        return DEFAULT_ENGINE
    name = suffix.partition(b"\0")[0].decode("ascii", "replace")
    return name if name in ENGINES else None


def check_steps(engine: Engine) -> Engine:
    """Wrap an engine in its invariants, checked around every step: slow, for tests."""
    from quorate.consensus.raft.invariants import CheckedEngine  # noqa: PLC0415 - tests only

    return cast("Engine", CheckedEngine(engine))


def describe_hard_state(data: bytes | None) -> str:
    """Describe an engine's hard state, for tools that inspect a data directory."""
    if data is None:
        return "no vote yet"
    name, promised = engine_of(data), codec.decode_hard_state(codec.split_hard_state(data)[0])
    if promised is not None and name in ENGINES and name != DEFAULT_ENGINE:
        return f"{name} engine, promised epoch {promised[0]}"
    description = codec.describe_hard_state(data)
    return description or f"a state of {len(data)} bytes that no known engine wrote"
