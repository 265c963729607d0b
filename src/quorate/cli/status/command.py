"""``quorate status``: leader, replication lag and remaining fault tolerance.

Sends the four-letter word ``mntr`` to client ports, because those are the addresses that users
know. ``summary.py`` interprets the answers.
"""

import ssl
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict

import click

from quorate.cli.common.ask import mntr, why_silent
from quorate.cli.common.client_options import check_servers
from quorate.cli.common.columns import print_table
from quorate.cli.common.options import EXIT_AT_RISK, json_option, print_json, strict_option
from quorate.cli.common.tls_options import TlsFiles, tls_options
from quorate.cli.status.summary import (
    SILENT,
    ClusterStatus,
    Metrics,
    ServerStatus,
    advice_lines,
    summarise,
)
from quorate.client.config.hosts import read_hosts
from quorate.client.config.settings import DEFAULT_SERVERS
from quorate.client.dialling import SrvName, shuffled_addresses
from quorate.client.errors import Unreachable
from quorate.cluster.addresses import Address

_TIMEOUT_SECONDS = 2.0
_NUMBERS = ("zxid", "lag", "sessions", "connections", "watches", "znodes")


def _parse_servers(text: str) -> list[Address]:
    """Parse a host list as the client does, ignoring any chroot."""
    endpoints = read_hosts(text).endpoints
    if isinstance(name := endpoints[0], SrvName):
        try:
            return sorted(Address(*at) for at in shuffled_addresses(name.look_up(name.host)))
        except OSError as error:
            raise Unreachable(f"{name}: {error}") from None
    return [Address(*endpoint) for endpoint in endpoints]


def status_context(hosts: str, tls: TlsFiles) -> ssl.SSLContext | None:
    """The context for ``ask_all``, from the options or else from a URL."""
    context = tls.context() or read_hosts(hosts).tls()
    if context is not None:
        context.check_hostname = False  # ``cli/common/ask.py`` checks the name
    return context


def ask_all(hosts: str, context: ssl.SSLContext | None) -> ClusterStatus:
    """Ask these servers at once, and combine their answers."""
    servers = _parse_servers(hosts)

    def ask(server: Address) -> tuple[Metrics | None, str]:
        found = mntr(server, _TIMEOUT_SECONDS, context)
        return found, why_silent(server, _TIMEOUT_SECONDS, context) if found is None else ""

    with ThreadPoolExecutor(len(servers)) as pool:
        found = [(str(server), *answer) for server, answer in zip(servers, pool.map(ask, servers))]  # noqa: B905
    reasons = {server: reason for server, _, reason in found}
    return summarise([(server, answer) for server, answer, _ in found], reasons)


def _show(status: ClusterStatus) -> None:
    print_table(("server", "state", *_NUMBERS), map(_row, status.servers), _NUMBERS)
    if status.group:
        among = f"of {len(status.numbers)}"
        if status.numbers != [*range(1, max(status.group, len(status.numbers)) + 1)]:
            among = f"(the groups are {', '.join(map(str, status.numbers))})"
        click.echo(f"group {status.group} {among}; `quorate groups show` shows all")
    click.echo(status.verdict)
    for note in status.notes:
        click.echo(f"  {note}")
    for server in status.servers:
        if server.reason:
            click.echo(f"  {server.server}: {server.reason}")
        if server.log_archive:
            click.echo(f"  {server.server}: log archive: {server.log_archive}")
    for line in advice_lines(status.servers):
        click.echo(line)


def _row(server: ServerStatus) -> list[str]:
    state = f"{server.state}, disk full" if server.disk_full else server.state
    if server.state in SILENT:
        return [server.server, state]
    numbers = (server.lag, server.sessions, server.connections, server.watches, server.znodes)
    return [server.server, state, f"0x{server.zxid:x}", *map(str, numbers)]


@click.command("status")
@click.option(
    "--servers",
    callback=check_servers,
    envvar="QUORATE_SERVERS",
    default=DEFAULT_SERVERS,
    show_default=True,
    metavar="HOST:PORT,...",
    help="Client addresses to ask (QUORATE_SERVERS).",
)
@json_option
@strict_option
@tls_options
def command(servers: str, as_json: bool, strict: bool, tls: TlsFiles) -> None:
    """Show the leader, replication lag and how many more failures are tolerated.

    Sends the four-letter words mntr and envi to the client ports; one is enough. Exits with 0 when
    a quorum serves, else with 1; with --strict, exits with 4 if one more failure could stop writes.
    It also names those of --servers that are not compiled or lack uvloop.
    """
    status = ask_all(servers, status_context(servers, tls))
    if as_json:
        shown = {**asdict(status), "quorum": status.has_quorum, "verdict": status.verdict}
        del shown["why_no_leader"]  # it is the verdict
        print_json(shown)
    else:
        _show(status)
    if not status.has_quorum:
        raise SystemExit(1)
    raise SystemExit(EXIT_AT_RISK if strict and status.is_at_risk else 0)
