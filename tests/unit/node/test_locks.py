"""``/locks`` tells holders from waiters as the recipes do."""

from quorate.node.admin import locks
from quorate.protocol import zookeeper_client as zk
from support.server_trio import Trio


def listed(*names, acl=(31, "world", "anyone"), shows_notes=True):
    """List these children of /l; each has its first letter as its note. Capitals are persistent."""
    trio = Trio()
    (client,) = trio.connect(1)
    trio.ask(client, zk.create(b"/l", b""))
    for name in names:
        path, note = f"/l/{name.lower()}".replace("#", "0" * 9).encode(), name[:1].encode()
        trio.ask(client, zk.create(path, note, int(note.islower()), acl=zk.encode_acl(acl)))
    return locks.list_locks(client[0].service.tree, shows_notes=shows_notes)


def queue(*names):
    (lock,) = listed(*names)["locks"]
    return tuple("".join(each["note"] for each in lock[part]) for part in ("holders", "waiters"))


def test_holders():
    """Order, sharing and permits decide who holds; persistent and foreign children do not count."""
    assert queue("a__lock__#3", "b__lock__#2", "C__lock__#1", "other") == ("b", "a")
    assert queue("a__rlock__#1", "b__rlock__#2", "c__lock__#3", "d__rlock__#4") == ("ab", "cd")
    assert queue("a-of2__lock__#1", "b-of2__lock__#2", "c-of2__lock__#3") == ("ab", "c")
    assert listed("a__member__#1", "block__")["locks"] == []


def test_delay():
    """A delay marker withholds the lock only after its holder is gone."""
    assert queue("a__lock__#1", "A__lock__#1.delay500", "b__lock__#2") == ("a", "b")
    assert queue("A__lock__#1.delay500", "b__lock__#2") == ("", "b")


def test_private_notes():
    """A note is left out unless a client without a login could read it."""
    for options in ({"acl": (31, "digest", "ann:x")}, {"shows_notes": False}):
        assert listed("a__lock__#1", **options)["locks"][0]["holders"][0]["note"] is None


def test_bounds(monkeypatch):
    """Each bound is reported when it is reached."""
    assert not listed("a__lock__#1")["truncated"]
    for bound in ("EPHEMERALS_MAX", "CHILDREN_MAX", "LOCKS_MAX"):
        with monkeypatch.context() as patch:
            patch.setattr(locks, bound, 0)
            assert listed("a__lock__#1") == {"locks": [], "truncated": True}
