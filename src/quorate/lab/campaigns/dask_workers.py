"""The workers of a Dask scheduler, for ``--on dask://HOST:PORT``. It needs the extra ``dask``."""

import logging
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future
from contextlib import suppress
from importlib import import_module
from typing import Any
from urllib.parse import urlsplit

from quorate.errors import UsageError
from quorate.lab.campaigns.campaign import CampaignFailed
from quorate.lab.campaigns.executors import Workers

USUAL_PORT = 8786
CONNECT_SECONDS = 10
ANSWER_SECONDS = 60
_ASK_SECONDS = 1.0
_CLOSE_SECONDS = 2


def connect(url: str) -> Any:
    """A client of the scheduler. It uses TLS if Dask's configuration has or requires it.

    Raises:
        UsageError: the address is invalid, Dask is not installed, or no scheduler answers.
    """
    address = _address(url)
    try:
        distributed = import_module("distributed")
    except ImportError:
        raise UsageError("Dask is not installed: pip install 'quorate-raft[dask]'") from None
    _silence_logs()
    try:
        security = distributed.Security()
        if security.require_encryption or security.tls_client_cert:
            address = f"tls://{address}"
        return distributed.Client(
            address, security=security, timeout=CONNECT_SECONDS, set_as_default=False
        )
    except Exception as error:
        raise UsageError(
            f"cannot connect to a Dask scheduler at {address}: {error}; "
            "check that it runs, and that both sides or neither are configured for TLS"
        ) from None


def _silence_logs() -> None:
    """Dask logs a lost connection with tracebacks; the campaign reports it in a line."""
    for name in list(logging.root.manager.loggerDict):
        if name.partition(".")[0] in ("distributed", "tornado"):
            logging.getLogger(name).setLevel(logging.CRITICAL)


def _address(url: str) -> str:
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.hostname and "@" not in parts.netloc and url.rstrip("/").endswith(parts.netloc):
            host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
            return f"{host}:{parts.port or USUAL_PORT}"
    raise UsageError("write dask://HOST:PORT")


class DaskWorkers(Workers):
    """Workers come and go, and the scheduler repeats the tasks of those that die.

    Args:
        client: a ``distributed.Client``, which ``close`` closes.
        notify: gets a line for the user when the number of workers changes.
    """

    def __init__(self, client: Any, notify: Callable[[str], None]) -> None:
        super().__init__(client.get_executor(pure=False))
        _silence_logs()
        self._client = client
        self._name = f"the Dask scheduler at {client.scheduler.address}"
        self._notify = notify
        self._threads: dict[str, int] | None = None
        self._due = 0.0

    def slots(self) -> int:
        """The threads of all workers."""
        if self._client.status != "running":
            raise CampaignFailed(f"lost the connection to {self._name}")
        if self._threads is None or time.monotonic() >= self._due:
            try:
                threads = self._client.nthreads(callback_timeout=ANSWER_SECONDS)
            except Exception as error:
                raise CampaignFailed(f"lost the connection to {self._name}") from error
            if self._threads is None or len(threads) != len(self._threads):
                self._notify(f"{self._name} has {_described(threads)}")
            self._threads, self._due = threads, time.monotonic() + _ASK_SECONDS
        return sum(self._threads.values())

    def cancel(self, futures: Collection[Future[str]]) -> None:
        """Leave it to ``close``: cancelling a future would wait for a scheduler that hangs."""

    def close(self) -> None:
        """Disconnect; the scheduler then cancels this client's tasks."""
        with suppress(OSError):  # also a timeout
            self._client.close(timeout=_CLOSE_SECONDS)


def _described(threads: dict[str, int]) -> str:
    if not threads:
        return "no worker; the campaign waits for one"
    counts = ((len(threads), "worker"), (sum(threads.values()), "thread"))
    return " with ".join(f"{count:,} {word}{'s' * (count != 1)}" for count, word in counts)
