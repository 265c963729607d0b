"""Blocking client for the admin API; uses the first node that answers.

Any node forwards requests to the leader, so one reachable node is enough.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

import click

from quorate.cli.ask import NotSent, read_page, request, status_page
from quorate.cli.tls_options import client_context, tls_options
from quorate.errors import DidNotHappen, NoQuorum, OutcomeUnknown, SettingsError, UsageError
from quorate.node.settings.units import Address, parse_addresses

DEFAULT_ADMIN = "127.0.0.1:2381,127.0.0.1:2382,127.0.0.1:2383"
_ASK_SECONDS = 5.0
_CHANGE_SECONDS = 30.0
_PAGE_SECONDS = 2.0

_F = TypeVar("_F", bound=Callable[..., Any])
_TLS = "quorate.cli.cluster.tls"


def admin_option(command: _F) -> _F:
    """Add ``--admin`` and the TLS options, which ``Cluster`` reads from click's context."""
    return click.option(
        "--admin",
        envvar="QUORATE_ADMIN",
        default=DEFAULT_ADMIN,
        show_default=True,
        metavar="HOST:PORT,...",
        help="Admin addresses of nodes; one that answers is enough (QUORATE_ADMIN).",
    )(tls_options(command, callback=_remember))


def _remember(ctx: click.Context, parameter: click.Parameter, value: Path | None) -> None:
    ctx.meta.setdefault(_TLS, {})[parameter.name] = value


def _context() -> ssl.SSLContext | None:
    ctx = click.get_current_context(silent=True)
    files = ctx.meta.get(_TLS, {}) if ctx is not None else {}
    return client_context(files.get("tls_ca"), files.get("tls_cert"), files.get("tls_key"))


json_option = click.option(
    "--json", "as_json", is_flag=True, help="Print one JSON object and nothing else."
)


class Refused(DidNotHappen):
    """The cluster refused the request; the message says why."""


class Cluster:
    """The admin API of a cluster.

    Args:
        admin: addresses as the user wrote them.
    """

    def __init__(self, admin: str) -> None:
        self.context = _context()
        try:
            self.addresses = parse_addresses(admin)
        except SettingsError as error:
            raise UsageError(f"--admin: {error}") from None

    def page(self) -> dict[str, Any]:
        """The leader's ``/cluster`` page, from the first node that returns it.

        Raises:
            NoQuorum: no node answers, or none knows a leader.
        """
        failures = []
        for address in self.addresses:
            try:
                code, body = request(address, "GET", "/cluster", _ASK_SECONDS, self.context)
            except OSError as error:
                failures.append(f"{address}: {error}")
                continue
            content = read_page(body)
            if code == 200 and "leader" in content:
                return content
            failures.append(f"{address}: {_refusal(code, content)}")
        raise NoQuorum("; ".join(failures))

    def pages(self) -> dict[str, dict[str, Any]]:
        """Each node's ``/status`` page by address, omitting nodes that do not answer."""

        def ask(address: Address) -> dict[str, Any] | None:
            return status_page(address, _PAGE_SECONDS, self.context)

        if not self.addresses:
            return {}
        with ThreadPoolExecutor(len(self.addresses)) as pool:
            found = zip(self.addresses, pool.map(ask, self.addresses), strict=True)
            return {str(address): page for address, page in found if page is not None}

    def post(self, path: str, content: dict[str, Any]) -> tuple[int, dict[str, Any]]:
        """Send a change request; return the HTTP status and the response.

        Raises:
            Refused: it did not happen; the message says why.
            NoQuorum: no node is reachable, or there is no leader; it did not happen.
            OutcomeUnknown: it may or may not have happened.
        """
        failures = []
        for address in self.addresses:
            try:
                code, body = request(address, "POST", path, _CHANGE_SECONDS, self.context, content)
            except NotSent as error:
                failures.append(f"{address}: {error}")
                continue
            except OSError as error:
                raise OutcomeUnknown(
                    f"{address} did not answer the request ({error}): check "
                    "`quorate cluster status` before you retry"
                ) from None
            answer = read_page(body)
            words = _refusal(code, answer)
            if code in (200, 202) and "words" in answer:
                return code, answer
            if code == 504:
                raise OutcomeUnknown(words)
            if code not in (403, 404, 503) or (code == 404 and "words" in answer):
                raise Refused(words)
            failures.append(f"{address}: {words}")
        raise NoQuorum("; ".join(failures))


def _refusal(code: int, answer: dict[str, Any]) -> str:
    """The message in a node's response, or a hint if the server is not quorate."""
    return str(answer.get("words", f"HTTP code {code}; is this an admin address of quorate?"))
