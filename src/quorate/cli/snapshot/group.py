"""``quorate snapshot``: online backups, and new clusters from them.

save         from a running cluster into a file     save.py, sources.py, files.py
status       verify and describe a backup file      status.py
restore      a member's data directory from a file  restore.py
rewind       an earlier state, from the log         rewind.py, past.py
"""

import click

from quorate.cli.snapshot import restore, rewind, save, status

_HELP = """Save a running cluster into a file; make a new cluster from one.

\b
quorate snapshot save backup.q --admin 127.0.0.1:7001
quorate snapshot save /var/backups/quorate --keep 48
quorate snapshot status backup.q
quorate snapshot restore backup.q --data DIR --id 1 --cluster 1=HOST:PORT
quorate snapshot rewind backup.q --log DIR --until 2027-01-04T09:12Z --to new.q
"""


@click.group(
    "snapshot", help=_HELP, commands=[save.command, status.command, restore.command, rewind.command]
)
def command() -> None:
    """Find the subcommand and run it."""
