"""What an operator does with a job: run it now, pause it, resume it, and read its history.

An order is a child of the job's record (``protocol/job_record.py``), so giving one never competes
with the leader's writes, however often the job runs.
"""

from typing import TYPE_CHECKING, Final

from quorate.client.config.address import Duration, join
from quorate.client.engine import Engine
from quorate.client.errors import NodeExists, NoNode, Refused, shown_path
from quorate.client.recipes.follow import get_or_none
from quorate.client.recipes.guarded import one_write
from quorate.client.run import RunInfo, info_of
from quorate.client.values import READ_ACL
from quorate.protocol import job_record
from quorate.protocol.extensions import UPGRADE_STEP
from quorate.protocol.job_record import PAUSED, REQUESTED, JobRecord

if TYPE_CHECKING:
    from quorate.client.client import Client

_RECORD_TRIES: Final = 30
_RECORD_POLL_MS: Final = 100


class JobOrders:
    """One call of an operator, with its deadline. ``Job`` documents the methods."""

    def __init__(
        self, client: Client, engine: Engine, path: str, timeout_ms: Duration | None
    ) -> None:
        self._client, self._engine, self._path = client, engine, path
        self._due_ms = engine.due(timeout_ms)

    @one_write
    async def run_now(self) -> None:
        record, processes = await self._read()
        if record.is_command:
            raise self._refusal("is run by `quorate lock --once-per`; run its command yourself")
        self._require_only_jobs(processes)
        if await self._client.exists(join(self._path, PAUSED), timeout_ms=self._left_ms):
            raise self._refusal("is paused; resume it first")
        if not processes:
            raise self._refusal(
                "is open in no process; start one, or wait if the cluster was just restored"
            )
        if await self._give(REQUESTED):
            return
        path = join(self._path, REQUESTED)
        try:  # the leader drops the waiting request if that is from before a restore
            async with self._client.transaction(timeout_ms=self._left_ms) as change:
                change.delete(path)
                change.create(path, acl=READ_ACL)
        except NoNode:
            await self._give(REQUESTED)

    @one_write
    async def pause(self) -> bool:
        record, processes = await self._read()
        if not record.is_command:
            self._require_only_jobs(processes)
        return await self._give(PAUSED)

    async def resume(self) -> bool:
        try:
            await self._client.delete(join(self._path, PAUSED), timeout_ms=self._left_ms)
        except NoNode:
            await self._read()
            return False
        return True

    async def history(self) -> list[RunInfo]:
        record, _ = await self._read()
        return [info_of(entry) for entry in job_record.history_of(record)]

    @property
    def _left_ms(self) -> int | None:
        return self._engine.left(self._due_ms)

    async def _read(self) -> tuple[JobRecord, list[str]]:
        """The record and the processes. The leader of a new job needs a moment to write one."""
        client, at = self._client, join(self._path, job_record.NAME)
        await client.sync(self._path, timeout_ms=self._left_ms)
        for _ in range(_RECORD_TRIES):
            try:
                names = await client.children(self._path, timeout_ms=self._left_ms)
            except NoNode:
                break
            znode = await get_or_none(client, at, self._left_ms)
            record, processes = znode and job_record.decode(znode.data), job_record.processes(names)
            if record:
                return record, processes
            if not any(processes):
                break
            await self._engine.sleep(_RECORD_POLL_MS)
        reason = "no process has opened it yet, or its record is damaged"
        raise NoNode(f"there is no job at {shown_path(self._path)}: {reason}", self._path)

    async def _give(self, order: str) -> bool:
        path = join(self._path, order)
        try:
            async with self._client.transaction(timeout_ms=self._left_ms) as change:
                change.create(path, acl=READ_ACL)  # so that it can get no child
                change.delete(path)  # an ACL that forbids this would keep the order for ever
                change.create(path, acl=READ_ACL)
        except NodeExists:
            return False
        return True

    def _require_only_jobs(self, processes: list[str]) -> None:
        if not all(processes):
            raise self._refusal(
                "has a contender that would ignore this. If that is a lock on the job's path, "
                f"release it; otherwise {UPGRADE_STEP}"
            )

    def _refusal(self, reason: str) -> Refused:
        return Refused(f"the job {shown_path(self._path)} {reason}")
