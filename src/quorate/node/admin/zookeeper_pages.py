"""Registers the ZooKeeper-compatible endpoints with the admin server."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from quorate.node.admin.measures import Measures
from quorate.node.admin.request import AdminRequest, Answer
from quorate.node.admin.server import AdminPages
from quorate.node.admin.zookeeper_commands import Sources, answer_command
from quorate.node.admin.zookeeper_metrics import render_for_zookeeper
from quorate.node.settings.node_settings import NodeSettings, describe
from quorate.prometheus import CONTENT_TYPE
from quorate.service.controls import ResetCounters
from quorate.service.server import CoordinationServer
from quorate.storage.store import Store


def add_zookeeper_pages(
    pages: AdminPages,
    *,
    server: CoordinationServer,
    status: Callable[[], dict[str, Any]],
    settings: NodeSettings,
    store: Store,
    measures: Measures,
) -> None:
    """Add ``/commands`` and ``/metrics/zookeeper``."""
    view = server.service.words.view

    def newest_snapshot() -> tuple[int, int] | None:
        newest = store.newest_snapshot()
        return None if newest is None else (newest[0].index, _taken_seconds(settings.data))

    def metrics(_: AdminRequest) -> Answer:
        return 200, CONTENT_TYPE, render_for_zookeeper(view, measures).encode()

    def reset(is_whole_server: bool) -> None:
        server.control(ResetCounters(is_whole_server))  # so that a recording has the reset

    sources = Sources(view, reset, status, describe(settings), newest_snapshot)
    pages.more["/commands"] = pages.below["/commands/"] = partial(answer_command, sources)
    pages.more["/metrics/zookeeper"] = metrics


def _taken_seconds(data: Path) -> int:
    """When the newest snapshot's file was written, since 1970."""
    newest = 0
    for file in data.glob("snapshot-*"):
        with suppress(OSError):  # it was removed meanwhile
            newest = max(newest, int(file.stat().st_mtime))
    return newest
