"""Creates and flushes replicas of merging values, and detaches them in a forked child."""

import os
import weakref
from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any, Final

from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.driver import Driver
from quorate.client.environment import Environment
from quorate.client.errors import TimedOutMeanwhile
from quorate.client.log import work_logger
from quorate.client.values import AclEntry
from quorate.client.values import State as Connection
from quorate.errors import UsageError
from quorate.merging.state import FORKED, State

IN_PROCESS: Final[weakref.WeakSet[Any]] = weakref.WeakSet()
"""The live states and handles of merging values; a forked child calls ``disown`` on each."""


def new_replica(
    engine: Environment,
    cls: type[Any],
    path: str,
    every_ms: int,
    root: str,
    acl: Sequence[AclEntry],
) -> ReplicaCore:
    """Create a local replica of a merging value, with a random writer id; do not start it."""
    state = State(cls, path)
    state.store.writer = engine.random.randbytes(8).hex().encode()
    state.store.guard = partial(_require_process, os.getpid())
    IN_PROCESS.add(state)
    replica = ReplicaCore(state, every_ms, root=root, note=engine.own_note(), acl=acl)
    replica.pid, replica.epoch, replica.generation = os.getpid(), engine.epoch, engine.generation
    replica.observers.append(partial(_log, replica))
    return replica


async def flush(replica: ReplicaCore, due_ms: int | None, driver: Driver) -> None:
    """Wait until all updates so far are committed or dropped; raise on a timeout or refusal."""
    driver.share(replica)
    number = replica.flush()
    driver.wake(replica)
    await driver.until(replica, lambda: replica.has_sent(number) or bool(replica.refusal), due_ms)
    if not replica.has_sent(number):
        why = "" if replica.core.state is Connection.CONNECTED else f"; {replica.core.last_failure}"
        raise copy(replica.refusal) or TimedOutMeanwhile(
            f"{replica.parent}: some updates are not durable yet, and are sent for as long as the "
            f"client is open{why}"
        )


async def leave(replica: ReplicaCore, due_ms: int, driver: Driver) -> None:
    """Close a replica, and wait until the value knows of that."""
    driver.abandon(replica)
    await driver.until(replica, lambda: replica.is_over, due_ms)


def _require_process(pid: int) -> None:
    if os.getpid() != pid:  # uWSGI forks without Python's hooks
        raise UsageError(FORKED)


def _log(replica: ReplicaCore) -> None:
    while replica.remarks:
        with suppress(Exception):  # a log handler must not stop the session
            work_logger.warning("%s", replica.remarks.popleft())


def _after_fork() -> None:
    for each in list(IN_PROCESS):
        each.disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
