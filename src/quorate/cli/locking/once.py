"""``--once-per``: gets the lock unless a run has it, and reads and writes the job's record.

``periods.py`` decides.
"""

import time
from collections.abc import Collection
from typing import Final

from quorate.cli.locking import periods, processes
from quorate.client import (
    BadVersion,
    Client,
    Contender,
    Hold,
    Lock,
    LockBusy,
    QuotaExceeded,
    TimedOut,
    Znode,
)
from quorate.client.config.address import join
from quorate.client.recipes.follow import get_or_none
from quorate.client.values import acl_for_contenders
from quorate.errors import QuorateError
from quorate.protocol import job_record
from quorate.protocol.job_record import JobRecord

_START_UP_MS_MAX: Final = 60_000
_ROUND_MS: Final = 250


class Skipped(Exception):
    """This start does not run the command. ``is_news``: say so even without ``-v``."""

    def __init__(self, reason: str, *, is_news: bool = False) -> None:
        super().__init__(reason)
        self.is_news = is_news


class OncePer:
    """One start of the command. Create it before connecting."""

    def __init__(self, period_ms: int, note: bytes) -> None:
        self._period_ms = period_ms
        self._by = note.decode(errors="replace")
        # Python's start takes a varying time. An older process was a shell before its ``exec``.
        start_up_ms_max = min(_START_UP_MS_MAX, period_ms // 2)
        self._asked_ms = max(processes.started_ms(), processes.now_ms() - start_up_ms_max)
        self._date_offset_ms = 0  # from this machine's clock to the service's date
        self._path = ""
        self._record: JobRecord | None = None
        self._znode: Znode | None = None  # as it was last read
        self._written = b""

    async def claim(self, client: Client, lock: Lock, patience_ms: int, *, waits: bool) -> Hold:
        """Get the lock, and record the start of a run.

        A holder may only be deciding, or die before it claims, so a taken lock proves nothing.
        With ``waits``, the run of an earlier period is waited for too.

        Raises:
            Skipped: the period has had its run, a run is going on, or the job is paused.
            TimedOut: something else held the lock for ``patience_ms``, or no node answered.
        """
        self._path = join(lock.path, job_record.NAME)
        due_ms, round_ms = processes.now_ms() + patience_ms, 0
        while True:
            entered_ms = processes.now_ms()
            try:
                hold = await lock.acquire(timeout_ms=round_ms)
            except TimedOut as error:
                is_last = processes.now_ms() >= due_ms
                if isinstance(error, LockBusy):
                    await self._skip_if_running(client, error.holders, waits and not is_last)
                if is_last:
                    raise
                round_ms = _ROUND_MS
                continue
            try:
                await self._claim(client, hold, entered_ms)
            except BaseException:
                await hold.release()
                raise
            return hold

    async def finish(self, client: Client, code: int | None) -> None:
        """Record the outcome, also after a lost hold, unless the record has been replaced."""
        assert self._record is not None
        record = periods.finish(self._record, code, processes.now_ms() + self._date_offset_ms)
        await self._rewrite(client, record)

    async def _skip_if_running(
        self, client: Client, holders: Collection[Contender], waits: bool
    ) -> None:
        await self._read(client)
        last = self._record.last if self._record else None
        if last and last.outcome == job_record.RUNNING and last.fence in (h.fence for h in holders):
            # Only a holder learns the service's date. A wrong clock here cannot cause a run.
            now_ms = time.time_ns() // 1_000_000
            start = self._start(now_ms - processes.now_ms(), 0)
            if periods.claim(self._record, self._period_ms, start) is None:
                raise Skipped(f"{last.by} runs the command in this period")
            if not waits:
                raise Skipped(f"{last.by} is still at an earlier period's run", is_news=True)

    async def _claim(self, client: Client, hold: Hold, entered_ms: int) -> None:
        self._date_offset_ms = (await client.get(hold.path)).stat.ctime - entered_ms
        await self._read(client)
        await self._skip_if_paused(client, hold)
        start = self._start(self._date_offset_ms, hold.fence)
        if self._record and self._record.last and (layout := hold.contender.core.layout):
            start = start._replace(restored_zxid=layout.restored_zxid)
        record = periods.claim(self._record, self._period_ms, start)
        if record is None:
            if periods.may_have_run(self._record, self._period_ms, start):
                reason = "the cluster was restored in this period, or lost a group"
                if start.copied_ms == start.restored_ms:
                    reason = "the job's record was copied in this period"
                raise Skipped(f"{reason}, and the command may have run before that", is_news=True)
            assert self._record is not None
            assert self._record.last is not None
            raise Skipped(f"{self._record.last.by} has run the command in this period")
        before = self._record
        await self._write(client, record, hold)
        if before is None:  # a job without a record cannot be paused
            return
        try:
            await self._skip_if_paused(client, hold)  # a pause may have come just before the claim
        except Skipped:
            await self._rewrite(client, before)
            raise

    async def _rewrite(self, client: Client, record: JobRecord) -> None:
        """Replace the record that this process has written, and no other."""
        znode = self._znode = await client.get(self._path)
        if znode.data != self._written or (znode.version and _is_copy(znode)):
            raise BadVersion(f"{self._path} was replaced during the run", self._path)
        await self._write(client, record)

    async def _write(self, client: Client, record: JobRecord, hold: Hold | None = None) -> None:
        """Replace the record as it was last read. Only a claim can create it."""
        old = self._znode
        written_as = (old.stat.czxid, old.version + 1) if old else job_record.ANYWHERE
        data = job_record.encode(record, written_as)
        try:
            async with client.transaction(under=hold) as change:
                if old is None:
                    entries = (await client.get_acl(self._path.rpartition("/")[0] or "/")).entries
                    acl = acl_for_contenders(entries)
                    change.create(self._path, data, acl=acl)
                elif client._engine.core.is_foreign:  # noqa: SLF001 - ZooKeeper has only versions
                    change.set(self._path, data, version=old.version)
                else:
                    change.set(self._path, data, if_unchanged=old)
        except QuotaExceeded:
            if not record.history:
                raise
            await self._write(client, job_record.shortened(record), hold)
        else:
            self._record, self._written = record, data

    async def _skip_if_paused(self, client: Client, hold: Hold) -> None:
        if self._record and await client.exists(join(hold.contender.parent, job_record.PAUSED)):
            raise Skipped("the job is paused")

    def _start(self, offset_ms: int, fence: int) -> periods.Start:
        now_ms = processes.now_ms() + offset_ms
        last = self._record.last if self._record else None
        shift_ms = _utc_offset_ms(now_ms) - _utc_offset_ms(last.started_ms if last else now_ms)
        start = periods.Start(self._asked_ms + offset_ms, now_ms, self._by, fence, shift_ms)
        if self._znode and last and _is_copy(self._znode):
            return start._replace(copied_ms=self._znode.stat.mtime)
        return start

    async def _read(self, client: Client) -> None:
        self._record = self._znode = None
        if znode := await get_or_none(client, self._path, None):
            self._record, self._znode = job_record.decode(znode.data), znode
            if self._record is None:
                raise QuorateError(f"{self._path} is not the record of a job; delete it")


def _is_copy(record: Znode) -> bool:
    return job_record.is_copy(record.data, record.stat.czxid, record.version)


def _utc_offset_ms(date_ms: int) -> int:
    return time.localtime(date_ms // 1000).tm_gmtoff * 1000
