"""The ``/snapshot`` admin endpoint: online backup in chunks.

    POST /snapshot                                  take a snapshot now
    POST /snapshot?fresh=1                          the same after a read barrier, or 503
    GET /snapshot                                   the newest one, as JSON
    GET /snapshot?index=N&epoch=N&offset=N          up to 1 MiB of its payload, as it is stored
    POST /snapshot?saved=1                          a fresh backup is complete, for the metrics
    POST /snapshot?arm=N, then ?cut=N               in a group: a snapshot at this cut, or 410
    POST /snapshot?cut=N&wait=MS                    with a long commit wait

``quorate snapshot save`` asks for them in this order. A backup holds everything, whatever its ACL;
``access.py`` decides who may ask.
"""

import asyncio
import re
import time
from collections.abc import Callable
from urllib.parse import parse_qs

from quorate.consensus.entry import SnapshotMeta
from quorate.errors import CorruptData, DiskFull
from quorate.node.admin.request import AdminRequest, Answer, json_answer
from quorate.protocol.cuts import SHORT_WAIT_MS
from quorate.protocol.reconciling import describe_shards
from quorate.service.controls import BackupStep
from quorate.service.server import CoordinationServer
from quorate.storage.store import Store
from quorate.tree.cuts.cuts import wait_ms_max

CHUNK_BYTES = 1 << 20
BARRIER_SECONDS = 5.0
_POLL_SECONDS = 0.01
_CUT_POLL_SECONDS = 0.001
_STEP = re.compile(r"(arm|cut)=([1-9][0-9]{0,17})(?:&wait=([0-9]{1,5}))?")


class SnapshotPages:
    """Answers for ``/snapshot``.

    Args:
        store: has the files.
        server: gives read barriers.
        wake: schedules a turn.
        ask: asks for a snapshot now; returns the index that it will have at least, or raises
            DiskFull.
        cluster_id: in hex.

    Attributes:
        saved_seconds: when a fresh backup from this process was last reported, Unix time; 0: never.
    """

    def __init__(
        self,
        store: Store,
        server: CoordinationServer,
        wake: Callable[[], None],
        ask: Callable[[], int],
        cluster_id: str,
    ) -> None:
        self._store = store
        self._server = server
        self._wake = wake
        self._ask = ask
        self._about = {"cluster_id": cluster_id, "node_id": server.node_id}
        self.saved_seconds = 0

    async def answer(self, request: AdminRequest) -> Answer:
        """Status code, content type and body for one request."""
        method, query = request.method, request.target.partition("?")[2]
        if method == "POST":
            return await self._post(query)
        if method != "GET":
            return 405, "text/plain", b"only GET and POST\n"
        newest = self._store.newest_snapshot()
        if newest is None:
            return 404, "text/plain", b"there is no snapshot yet; POST /snapshot takes one\n"
        meta, size, is_compressed = newest
        if not query:
            page = {
                **self._about,
                "index": meta.index,
                "epoch": meta.epoch,
                "configuration": meta.configuration.hex(),
                "bytes": size,
                "compressed": is_compressed,
            }
            return json_answer(200, page)
        return self._chunk(meta, query)

    async def _post(self, query: str) -> Answer:
        if query == "saved=1":
            self.saved_seconds = int(time.time())
            return json_answer(200, {})
        if step := _STEP.fullmatch(query):
            try:
                wait_ms = int(step[3] or SHORT_WAIT_MS)
                return await self._step(int(step[2]), wait_ms, is_cut=step[1] == "cut")
            except DiskFull as error:
                return 507, "text/plain", f"{error}\n".encode()
        is_fresh = query == "fresh=1"
        if is_fresh and not await self._pass_barrier():
            reason = self._server.why_not_serving() or "it lags, or its leader has no majority"
            message = (
                f"no quorum confirmed within {BARRIER_SECONDS:g} s that this node is up to date "
                f"({reason}); --stale saves what it has, which may lack acknowledged writes\n"
            )
            return 503, "text/plain", message.encode()
        try:
            return json_answer(202, {"index": self._ask(), "fresh": is_fresh})
        except DiskFull as error:
            return 507, "text/plain", f"{error}\n".encode()

    async def _step(self, number: int, wait_ms: int, *, is_cut: bool) -> Answer:
        """A step of the backup of all groups. A cut is answered once its snapshot has begun."""
        state = self._server.service.tree.state
        group = state.group
        if group is None or self._server.service.group.why_refused(b""):
            return 409, "text/plain", b"this node is in no group that serves clients\n"
        longest_ms = wait_ms_max(self._server.replica.log_state.level)
        if not SHORT_WAIT_MS <= wait_ms <= longest_ms:
            return 400, "text/plain", b"wait must be %d to %d ms\n" % (SHORT_WAIT_MS, longest_ms)
        self._server.control(BackupStep(number, is_cut, wait_ms))
        self._wake()
        if not is_cut:
            return json_answer(200, {})
        armed, deadline = group.armed, time.monotonic() + BARRIER_SECONDS
        while armed is not None and armed.number == number and not armed.is_void:
            if state.group is not group or time.monotonic() > deadline:
                break
            if armed.index:
                forgotten = [
                    [txn.session, txn.number, list(done.others), done.mark]
                    for txn, done in armed.forgotten.items()
                ]
                shards = group.shards
                owned = {each: describe_shards(shards, [each]) for each in shards.groups}
                page = {"index": armed.index, "groups": shards.groups, "shards": owned}
                return json_answer(200, {**page, "forgotten": forgotten})
            if armed.is_cut:
                self._ask()
            await asyncio.sleep(_CUT_POLL_SECONDS)
        message = f"group {group.number} took the cut too late, or another backup is running\n"
        return 410, "text/plain", message.encode()

    async def _pass_barrier(self) -> bool:
        """Wait until this node has applied everything that was acknowledged before now."""
        token = self._server.ask_read_barrier()
        self._wake()
        deadline = time.monotonic() + BARRIER_SECONDS
        while self._server.service.barriers.is_waiting(token):
            if time.monotonic() > deadline:
                return False
            await asyncio.sleep(_POLL_SECONDS)
        return True

    def _chunk(self, newest: SnapshotMeta, query: str) -> tuple[int, str, bytes]:
        try:
            index, epoch, offset = (
                int(parse_qs(query)[name][0]) for name in ("index", "epoch", "offset")
            )
        except KeyError, ValueError:
            return 400, "text/plain", b"index, epoch and offset are needed, as numbers\n"
        if offset < 0:
            return 400, "text/plain", b"offset must not be negative\n"
        meta = SnapshotMeta(index, epoch, newest.configuration)
        try:
            data = self._store.read_snapshot(meta, offset, CHUNK_BYTES).data
        except CorruptData as error:
            return 500, "text/plain", f"{error}\n".encode()
        if data is None:
            return 410, "text/plain", b"that snapshot is gone; begin again with the newest\n"
        return 200, "application/octet-stream", data
