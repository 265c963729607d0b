"""``--on``: where the seeds of a campaign run."""

from collections.abc import Callable
from typing import Any

from quorate.errors import UsageError
from quorate.lab.campaigns.dask_workers import DaskWorkers, connect
from quorate.lab.campaigns.executors import Workers
from quorate.lab.user_classes.loading import import_named

_FORMS = "write dask://HOST:PORT, or MODULE:NAME or FILE.py:NAME of an executor"


def workers_at(where: str, notify: Callable[[str], None]) -> Workers:
    """Connect to Dask, or find the user's executor or the function that makes it.

    Raises:
        UsageError: there is none.
    """
    try:
        return _workers_at(where, notify)
    except UsageError as error:
        raise UsageError(f"--on {where}: {error}") from None


def _workers_at(where: str, notify: Callable[[str], None]) -> Workers:
    if where.startswith("dask://"):
        return DaskWorkers(connect(where), notify)
    module, _, name = where.rpartition(":")
    if not module or not name.isidentifier():
        raise UsageError(_FORMS)
    try:
        named: Any = getattr(import_named(module), name)
        make = named if callable(named) else None
        found = make() if make else named
    except (Exception, SystemExit) as error:
        raise UsageError(f"{type(error).__name__}: {error}") from None
    if hasattr(found, "get_executor") and hasattr(found, "nthreads"):
        return DaskWorkers(found, notify)
    if not hasattr(found, "submit") or not hasattr(found, "shutdown"):
        raise UsageError(
            f"it gives a {type(found).__name__}; name a concurrent.futures executor, "
            "a Dask client, or a function that returns one"
        )
    return Workers(found, make)
