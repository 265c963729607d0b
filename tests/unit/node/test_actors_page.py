"""``/actors`` finds classes with bounded work, and shows only what every client may read."""

from quorate.node.admin import actors, search
from quorate.node.admin.jobs import JobList
from quorate.node.admin.locks import list_locks
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.actor_layout import FOLDERS
from quorate.protocol.actor_status import LATE_MS
from support.server_trio import Trio

OPEN, PRIVATE = (31, "world", "anyone"), (31, "ip", "0.0.0.0/0")
NOW_MS = 1_000 + LATE_MS + 1


class Site:
    """A tree with one class of two partitions, of which a worker holds the first."""

    def __init__(self, root="", acl=OPEN):
        self.trio, self.acl, self.top = Trio(), acl, f"{root}/actors/Till"
        (self.client,) = self.trio.connect(1)
        self.tree = self.client[0].service.tree
        self.create(*filter(None, [root]), f"{root}/actors", self.top)
        for top in (f"{self.top}/0", f"{self.top}/1"):
            self.create(top, *(f"{top}/{folder}" for folder in FOLDERS))
        below = "workers 0/state/ka 0/inbox/ka-1 1/inbox/kb-1 1/failed/kb-0 1/alarms/7-stranger"
        below += " 1/alarms/1000-kb 1/alarms/1001-kc"
        self.create(*(f"{self.top}/{each}" for each in below.split()), data=b"private")
        self.create(f"{self.top}/0/lock/a__lock__", data=b"web-1:7000", flags=3)

    def create(self, *paths, data=b"", flags=0):
        for path in paths:
            request = zk.create(path.encode(), data, flags, acl=zk.encode_acl(self.acl))
            self.trio.ask(self.client, request)

    def answer(self, *, shows_data=True):
        return actors.ActorList(self.tree, shows_data=shows_data).answer(NOW_MS)


def test_a_class_below_a_chroot_is_summed_up(monkeypatch):
    """Its worker's lock leads to it, even where the search does not."""
    monkeypatch.setattr(search, "SEARCHED_MAX", 0)
    counts = {"records": 1, "waiting": 2, "failed": 1, "late": 1, "late_ms": LATE_MS + 1}
    holders = {"partitions": 2, "workers": {"web-1:7000": 1}, "unheld": [1]}
    names = {"name": "Till", "path": "/shop/actors/Till", "may_be_later": False}
    assert Site("/shop").answer() == {"classes": [counts | holders | names], "truncated": False}


def test_private_classes_show_neither_counts_nor_addresses():
    """The same holds on a node that shows no data at all."""
    for found in (Site(acl=PRIVATE).answer(), Site().answer(shows_data=False)):
        (till,) = found["classes"]
        assert (till["waiting"], till["late"], till["unheld"]) == (None, None, [1])
        assert "web-1" not in str(found)


def test_the_bounds_are_reported(monkeypatch):
    """Both that of the alarms and that of the partitions."""
    site = Site()
    monkeypatch.setattr(actors, "ALARMS_MAX", 2)
    assert site.answer()["classes"][0]["may_be_later"]
    monkeypatch.setattr(actors, "PARTITIONS_MAX", 2)
    assert site.answer() == {"classes": [], "truncated": True}


def test_actors_crowd_out_neither_locks_nor_jobs(monkeypatch):
    """Their locks are not listed, and the search does not open their partitions."""
    site = Site()
    monkeypatch.setattr(search, "SEARCHED_MAX", 12)
    assert list_locks(site.tree, shows_notes=True)["locks"] == []
    assert not JobList(site.tree, shows_records=True).answer(0)["truncated"]
