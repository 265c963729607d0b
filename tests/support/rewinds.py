"""Helpers for tests of ``snapshot rewind`` and ``log find``."""

import json
from dataclasses import replace

from click.testing import CliRunner

from quorate.cli.main import cli
from quorate.lab.simulation.model import host
from quorate.recording.rewind import commit_in
from quorate.storage.archive import ARCHIVE_NAME
from quorate.storage.history import History
from quorate.storage.identity import load_identity
from quorate.storage.record import Stamp

ARCHIVING = replace(host.SMALL_STORAGE, archive_bytes=1 << 30)


def history_of(disk, *survey):
    """The surveyed history of a virtual disk."""
    own = load_identity(disk)
    stamp = Stamp(own.files_id, own.directory_id, own.node_id)
    history = History(disk, disk.folder(ARCHIVE_NAME), stamp, commit_in)
    history.survey(*survey)
    return history


def invoke(*words):
    """Run a command in this process; its errors are raised."""
    return CliRunner().invoke(cli, list(map(str, words)), catch_exceptions=False)


def answer(*words):
    """What a command prints with ``--json``."""
    return json.loads(invoke(*words, "--json").stdout)
