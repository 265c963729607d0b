"""``/jobs`` finds jobs with bounded work, and tells healthy ones from the others."""

import pytest

from quorate.node.admin import jobs, search
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.job_record import JobRecord, Occurrence, encode
from quorate.protocol.job_status import LATE_MAX_MS, describe
from support.server_trio import Trio

HOUR_MS = 3_600_000
RECORD = encode(JobRecord("every 1h", 0, HOUR_MS))


@pytest.mark.parametrize(
    ("outcome", "started_ms", "fences", "late_ms", "state", "healthy"),
    [
        ("ok", 0, [8], 0, "ok", True),
        ("ok", 0, [], 0, "unattended", True),
        ("running", 0, [7, 8], 0, "running", True),
        ("running", 0, [8], 0, "died", False),
        ("running", 0, [], 1, "died", False),
        ("running", 0, [7], 1, "overdue", False),
        ("ok", 0, [8], 1, "overdue", False),
        ("ok", 600_000, [], 600_000, "unattended", True),
        ("ok", 600_000, [], 600_001, "overdue", False),
        ("ok", 9 * HOUR_MS, [], HOUR_MS // 2 + 1, "overdue", False),
        ("failed", 0, [], 0, "failed", False),
        ("interrupted", 0, [8], 0, "interrupted", False),
    ],
)
def test_states(outcome, started_ms, fences, late_ms, state, healthy):
    """A run needs its own holder, and the next one may be only as late as cron makes it."""
    last = Occurrence(0, started_ms, "web-1", 7, outcome)
    data = encode(JobRecord("every 1h", 0, HOUR_MS, last))
    found = describe("/a", data, fences, HOUR_MS + LATE_MAX_MS + late_ms)
    assert (found["state"], found["healthy"]) == (state, healthy)


class Site:
    """A tree, and its list of jobs."""

    def __init__(self, *, shows_records=True):
        self.trio = Trio()
        (self.client,) = self.trio.connect(1)
        self.list = jobs.JobList(self.client[0].service.tree, shows_records=shows_records)

    def create(self, path, data=b"", flags=0, acl=(31, "world", "anyone")):
        self.trio.ask(self.client, zk.create(path.encode(), data, flags, acl=zk.encode_acl(acl)))

    def job(self, path, data=RECORD, **options):
        self.create(path)
        self.create(f"{path}/__job__", data, **options)

    def states(self):
        found = self.list.answer(0)
        return {job["path"]: job["state"] for job in found["jobs"]}, found["truncated"]


def test_records_that_are_private_or_damaged():
    """Nothing of a record is shown unless a client without a login could read it."""
    site, closed = Site(), Site(shows_records=False)
    site.job("/a", acl=(31, "digest", "ann:x"))
    site.job("/b", b"")
    site.create("/__job__", RECORD)
    closed.job("/a")
    assert site.states() == ({"/": "unattended", "/a": "hidden", "/b": "invalid"}, False)
    assert closed.states() == ({"/a": "hidden"}, False)
    assert "every" not in str(closed.list.answer(0))


def test_a_large_directory_hides_only_jobs_that_never_had_a_process(monkeypatch):
    """A job stays in the list when its last process has gone."""
    monkeypatch.setattr(search, "SEARCHED_MAX", 12)
    site = Site()
    site.create("/big")
    for number in range(13):
        site.job(f"/big/{number}")
    site.job("/small")
    assert site.states() == ({"/small": "unattended"}, True)
    site.create("/big/7/a__lock__0000000001", flags=1)
    assert site.states() == ({"/big/7": "ok", "/small": "unattended"}, True)
    site.trio.ask(site.client, zk.delete(b"/big/7/a__lock__0000000001"))
    assert site.states() == ({"/big/7": "unattended", "/small": "unattended"}, True)


@pytest.mark.parametrize("bound", ["SEARCHED_MAX", "CHILDREN_MAX", "JOBS_MAX"])
def test_bounds(monkeypatch, bound):
    """Each bound is reported when it is reached."""
    site = Site()
    site.job("/a")
    monkeypatch.setattr(search if bound == "SEARCHED_MAX" else jobs, bound, 0)
    assert site.states() == ({}, True)
