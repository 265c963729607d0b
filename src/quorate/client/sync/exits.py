"""Sends the pending updates of blocking clients' merging values when the process exits.

The workers of multiprocessing and Celery end without ``atexit``, but each has a hook of its own.
There the replicas also close, or their values would record a loss. In other processes the client
closes them later, after the handlers of ``atexit`` that may still make updates.
"""

import atexit
import os
import sys
import weakref
from collections.abc import Callable
from functools import cache, partial
from itertools import product
from typing import Any, Final

from quorate.client.clock import now_ms
from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.log import work_logger
from quorate.client.replica_host import flush, leave
from quorate.errors import QuorateError

FLUSH_TIMEOUT_MS: Final = 5_000


def flush_at_exit(replica: ReplicaCore, with_driver: Callable[[Any], None]) -> None:
    """Have a replica flushed when the process exits, through its engine's ``with_driver``."""
    _replicas_of(os.getpid())[replica] = weakref.WeakMethod(with_driver)


@cache
def _replicas_of(pid: int) -> weakref.WeakKeyDictionary[ReplicaCore, Any]:
    """The replicas to flush when process ``pid`` exits. The first call installs the exit hooks."""
    replicas: weakref.WeakKeyDictionary[ReplicaCore, Any] = weakref.WeakKeyDictionary()

    def finish_all(*steps: Callable[..., Any]) -> None:
        due_ms = now_ms() + FLUSH_TIMEOUT_MS
        for step, (replica, weak_method) in product(steps, list(replicas.items())):
            if os.getpid() == pid and not replica.is_over and (with_driver := weak_method()):
                try:
                    with_driver(partial(step, replica, due_ms))
                except QuorateError as error:
                    work_logger.warning("the process ends: %s", error)

    def close_all(**_: object) -> None:
        finish_all(flush, leave)

    def close_in_worker() -> None:
        if sys.modules["multiprocessing"].parent_process() is not None:
            close_all()

    atexit.register(finish_all, flush)
    if util := sys.modules.get("multiprocessing.util"):
        register = partial(util.Finalize, None, exitpriority=0)
        register(close_in_worker)
        util.register_after_fork(close_in_worker, register)  # a new worker clears its finalizers
    if signals := sys.modules.get("celery.signals"):
        signals.worker_process_shutdown.connect(close_all, weak=False)
    return replicas
