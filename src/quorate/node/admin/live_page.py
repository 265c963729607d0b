"""``/`` on the admin address: a page that shows the cluster, from the node's JSON routes.

The page is static. Its content security policy allows only its own script, so text from clients
cannot run. It is built on first use, to keep start-up fast.
"""

import json
import time
from base64 import b64encode
from collections import Counter
from collections.abc import Callable
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from string import Template

from quorate.node.admin.actors import ActorList
from quorate.node.admin.jobs import JobList
from quorate.node.admin.locks import list_locks
from quorate.node.admin.measures import Measures
from quorate.node.admin.request import AdminRequest, Answer, Page
from quorate.node.admin.server import AdminPages
from quorate.protocol.shards import ROOT_GROUP
from quorate.tree.tree import Tree
lazy from quorate.runpage.page import asset

SHARDS_LISTED_MAX = 50


def add_live_pages(pages: AdminPages, tree: Tree, *, shows_notes: bool) -> None:
    """Add ``/``, ``/locks``, ``/jobs``, ``/actors`` and ``/shards``."""
    job_list = JobList(tree, shows_records=shows_notes)
    actor_list = ActorList(tree, shows_data=shows_notes)

    def actors() -> str:
        return json.dumps(actor_list.answer(time.time_ns() // 1_000_000)) + "\n"

    def jobs() -> str:
        return json.dumps(job_list.answer(time.time_ns() // 1_000_000)) + "\n"

    def locks() -> str:
        return json.dumps(list_locks(tree, shows_notes=shows_notes)) + "\n"

    pages.more["/"] = html_page("live_page")
    pages.more["/locks"] = partial(_get, "application/json", locks)
    pages.more["/jobs"] = partial(_get, "application/json", jobs)
    pages.more["/actors"] = partial(_get, "application/json", actors)
    pages.more["/shards"] = partial(_get, "application/json", partial(_shards, tree))


def html_page(name: str) -> Page:
    """The page that the HTML and script files of this name make."""
    return partial(_get, "text/html; charset=utf-8", partial(_page, name))


def _shards(tree: Tree) -> str:
    """Each shard's top with its group, or with how many ranges of its children each group owns."""
    if tree.state.group is None:
        return json.dumps({"shards": [], "truncated": False}) + "\n"
    placed, spread = (
        {b"/": ROOT_GROUP, **tree.state.group.shards.placed},
        tree.state.group.shards.spread,
    )
    tops = sorted({*placed, *spread})
    shards = [
        {
            "path": top.decode(errors="replace"),
            "group": placed.get(top),
            "ranges": Counter(spread[top]) if top in spread else None,
        }
        for top in tops[:SHARDS_LISTED_MAX]
    ]
    return json.dumps({"shards": shards, "truncated": len(shards) < len(tops)}) + "\n"


def write_stages(measures: Measures) -> dict[str, dict[str, float]]:
    """Number and total time of the batches in each stage, for ``/status``."""
    stages = measures.stages.by_name()
    return {name: {"count": each.count, "seconds": each.total} for name, each in stages.items()}


def _get(kind: str, body: Callable[[], str], request: AdminRequest) -> Answer:
    if request.method not in ("GET", "HEAD"):
        return 405, "text/plain", b"only GET\n"
    return 200, kind, body().encode()


@cache
def _page(name: str) -> str:
    page, *scripts = (
        Path(__file__).with_name(file).read_text(encoding="utf-8")
        for file in (f"{name}.html", "page_tools.js", f"{name}.js")
    )
    script = "".join(scripts)
    script_hash = b64encode(sha256(script.encode()).digest()).decode()
    return Template(page).substitute(
        theme=asset("theme.css"), script=script, script_hash=script_hash
    )
