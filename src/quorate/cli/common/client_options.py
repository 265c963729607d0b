"""Connection options of the commands that act as clients: servers and auth."""

from typing import Any, Final

import click
from click.core import ParameterSource

from quorate.client.config.hosts import read_hosts
from quorate.client.config.settings import (
    AUTH_VARIABLE,
    DEFAULT_SERVERS,
    SERVERS_VARIABLE,
    split_user,
)

_HOSTS: Final = "quorate.hosts."


def check_servers(context: click.Context, option: click.Parameter, text: str) -> str:
    """The callback of options that take hosts or a URL.

    Raises:
        UsageError: they are invalid.
    """
    source = _source(context, option)
    hosts = read_hosts(text, source)
    if timeout_ms := hosts.options.get("session_timeout_ms"):  # for --session-timeout
        context.default_map = {"session_timeout_ms": f"{timeout_ms}ms"}
    context.meta[_HOSTS + str(option.name)] = hosts, source != option.envvar
    return text


def read_login(
    context: click.Context, option: click.Parameter, text: str | None, servers: str = "servers"
) -> Any:
    """The callback of options that take ``USER:PASSWORD``: the whole login, for ``connect``.

    The URL in the eager option named ``servers`` gives the mechanism, and by default the user. The
    variable yields to a user in a URL on the command line.

    Raises:
        UsageError: there is no colon, or the URL's password file cannot be used.
    """
    source = _source(context, option)
    hosts, is_typed = context.meta[_HOSTS + servers]
    if text is None or (source == AUTH_VARIABLE and hosts.user and is_typed):
        return hosts.login()
    return hosts.login(split_user(text, source))


def _source(context: click.Context, option: click.Parameter) -> str:
    """The name of the option, or of its variable if the value comes from there."""
    is_variable = context.get_parameter_source(option.name or "") is ParameterSource.ENVIRONMENT
    return str(option.envvar) if is_variable else option.opts[0]


servers_option = click.option(
    "--servers",
    default=DEFAULT_SERVERS,
    show_default=True,
    callback=check_servers,
    is_eager=True,
    envvar=SERVERS_VARIABLE,
    metavar="HOST:PORT,...[/PATH]",
    help=f"Client addresses, with an optional chroot; or a URL ({SERVERS_VARIABLE}).",
)
auth_option = click.option(
    "--auth",
    callback=read_login,
    envvar=AUTH_VARIABLE,
    metavar="USER:PASSWORD",
    help=f"The login; by SASL if --servers is a URL with ?auth=sasl ({AUTH_VARIABLE}).",
)
