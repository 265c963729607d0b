"""``quorate serve --check``: print the effective settings and the results of the start-up checks.

The checks are in ``node/checks/start_check.py``; this module formats them as a table or JSON.
"""

from collections.abc import Mapping
from pathlib import Path

import click

from quorate.cli.common.columns import print_table
from quorate.cli.common.options import print_json
from quorate.errors import SettingsError
from quorate.node.checks.start_check import Finding, check_start
from quorate.node.exit_codes import EXIT_SETTINGS
from quorate.node.settings.node_settings import describe
from quorate.node.settings.sources import DEFAULT, Gathered, gather, service_links


def check_settings(
    flags: Mapping[str, str], environ: Mapping[str, str], config: Path | None, *, as_json: bool
) -> int:
    """Run and print the checks; return the exit code of a start, 0 if it would serve."""
    gathered = gather(flags, environ, config)
    in_force: dict[str, str] = {}
    try:
        settings = gathered.complete()
    except SettingsError as error:
        found = [Finding("settings", str(each), EXIT_SETTINGS) for each in gathered.problems]
        found = found or [Finding("settings", str(error), EXIT_SETTINGS)]
    else:
        in_force = describe(settings)
        found = check_start(settings)
    if links := service_links(environ):
        found.insert(
            0,
            Finding("environment", f"{', '.join(links)} come from Kubernetes and are ignored"),
        )
    exit_code = next((each.exit_code for each in found if each.exit_code), 0)
    if as_json:
        print_json(_as_json(in_force, gathered, found, exit_code))
    else:
        _show(in_force, gathered, found, exit_code)
    return exit_code


def _as_json(
    in_force: Mapping[str, str], gathered: Gathered, found: list[Finding], exit_code: int
) -> dict[str, object]:
    return {
        "ok": not exit_code,
        "exit_code": exit_code,
        "settings": {
            key: {"value": text, "source": gathered.origins.get(key, DEFAULT)}
            for key, text in in_force.items()
        },
        "checks": [
            {"subject": subject, "words": message, "exit_code": code, "ok": not code}
            for subject, message, code in found
        ],
    }


def _show(
    in_force: Mapping[str, str], gathered: Gathered, found: list[Finding], exit_code: int
) -> None:
    if in_force:
        rows = [(key, text, gathered.origins.get(key, DEFAULT)) for key, text in in_force.items()]
        rows.sort(key=lambda row: row[2] == DEFAULT)  # explicit settings first
        print_table(("setting", "value", "from"), rows)
        click.echo()
    for each in found:
        if not each.exit_code:
            click.echo(each.message)
    for each in found:
        if each.exit_code:
            click.echo(f"quorate: {each.message}", err=True)
    if exit_code:
        click.echo(f"a node would not start: exit code {exit_code}", err=True)
    else:
        click.echo("ok: a node would start with these settings")
