"""``/`` on the admin address: a page that shows the cluster, from the node's JSON routes.

The page is static. Its content security policy allows only its own script, so text from clients
cannot run. It is built on first use, to keep start-up fast.
"""

from __future__ import annotations

import json
import time
from base64 import b64encode
from collections.abc import Callable
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from string import Template

from quorate.node.admin.jobs import JobList
from quorate.node.admin.locks import list_locks
from quorate.node.admin.measures import Measures
from quorate.node.admin.request import AdminRequest, Answer
from quorate.node.admin.server import AdminPages
from quorate.tree.tree import Tree


def add_live_pages(pages: AdminPages, tree: Tree, *, shows_notes: bool) -> None:
    """Add ``/``, ``/locks`` and ``/jobs``."""
    job_list = JobList(tree, shows_records=shows_notes)

    def jobs() -> str:
        return json.dumps(job_list.answer(time.time_ns() // 1_000_000)) + "\n"

    def locks() -> str:
        return json.dumps(list_locks(tree, shows_notes=shows_notes)) + "\n"

    pages.more["/"] = partial(_get, "text/html; charset=utf-8", _page)
    pages.more["/locks"] = partial(_get, "application/json", locks)
    pages.more["/jobs"] = partial(_get, "application/json", jobs)


def write_stages(measures: Measures) -> dict[str, dict[str, float]]:
    """Number and total time of the batches in each stage, for ``/status``."""
    stages = measures.stages.by_name()
    return {name: {"count": each.count, "seconds": each.total} for name, each in stages.items()}


def _get(kind: str, body: Callable[[], str], request: AdminRequest) -> Answer:
    if request.method not in ("GET", "HEAD"):
        return 405, "text/plain", b"only GET\n"
    return 200, kind, body().encode()


@cache
def _page() -> str:
    from quorate.runpage.page import asset  # noqa: PLC0415 - see the module

    page, script = (
        Path(__file__).with_suffix(suffix).read_text(encoding="utf-8")
        for suffix in (".html", ".js")
    )
    script_hash = b64encode(sha256(script.encode()).digest()).decode()
    return Template(page).substitute(
        theme=asset("theme.css"), script=script, script_hash=script_hash
    )
