"""``/jobs``: the periodic jobs in this node's tree.

The tree has no index of jobs, which every write would pay for. A job is found through the znodes of
its processes, or by a search (``search.py``). Jobs that were found are remembered, and do not
vanish with their processes.

Invariant: the work per request is bounded; ``truncated`` says that something may be left out.
"""

from typing import Any

from quorate.node.admin.locks import contended_paths
from quorate.node.admin.search import small_directories
from quorate.protocol import job_record, job_status
from quorate.protocol.recipe_layout import EXCLUSIVE, queue
from quorate.tree.store.znode import is_public
from quorate.tree.tree import Tree

CHILDREN_MAX = 5_000
JOBS_MAX = 100
_RECORD = f"/{job_record.NAME}".encode()


class JobList:
    """The jobs of one tree. With ``shows_records``, those that every client may read are shown."""

    def __init__(self, tree: Tree, *, shows_records: bool) -> None:
        self._tree, self._shows_records = tree, shows_records
        self._known: list[bytes] = []

    def answer(self, now_ms: int) -> dict[str, Any]:
        """The jobs by path."""
        znodes = self._tree.znodes
        directories, is_truncated = small_directories(self._tree)
        contended, _ = contended_paths(self._tree)  # if the search is complete, it has them all
        candidates = {*self._known, *directories, *contended}
        group = self._tree.state.group
        shells = group.shells if group is not None else {}  # these stand for other groups' znodes
        records = ((path, path + _RECORD) for path in candidates)
        found = sorted(path for path, at in records if self._tree.acl_of(at) and at not in shells)
        self._known = found[:JOBS_MAX]
        jobs, budget = [], CHILDREN_MAX
        for path in self._known:
            children = znodes[path or b"/"].children or {}
            if len(children) <= budget:
                budget -= len(children)
                jobs.append(self._describe(path, list(children), now_ms))
        return {"jobs": jobs, "truncated": is_truncated or len(jobs) < len(found)}

    def _describe(self, path: bytes, children: list[bytes], now_ms: int) -> dict[str, Any]:
        znodes = self._tree.znodes
        names = {child[len(path) + 1 :].decode(errors="replace"): child for child in children}
        contenders = (znodes[names[place.name]] for place in queue(names, EXCLUSIVE))
        fences = [each.czxid for each in contenders if each.ephemeral_owner in self._tree.sessions]
        record = znodes[path + _RECORD]
        data = (record.data or b"") if self._shows_records and is_public(record) else None
        orders = [
            each for each in job_record.ORDERS if self._tree.acl_of(path + f"/{each}".encode())
        ]
        shown = path.decode(errors="replace") or "/"
        return job_status.describe(shown, data, fences, now_ms, orders)
