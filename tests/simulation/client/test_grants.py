"""The access rule, as the clients of two teams see it."""

import pytest

import quorate
from quorate.protocol.access import Grant
from quorate.protocol.reconciling import Loss
from quorate.service.dns import Zone
from quorate.service.monitoring.status import without_paths
from quorate.tree.access.acl import READ
from quorate.tree.tree import Tree
from support.teams import WITH_OPERATOR, grant, set_policy, two_teams
from support.virtual_time import in_virtual_time


@in_virtual_time(nodes=3, groups=2, **WITH_OPERATOR)
async def test_a_grant_covers_what_existed_before(cluster, client):
    """Another team, and a client without a login, cannot even tell which znodes exist."""
    await client.create("/a/old", b"secret", make_parents=True)
    async with two_teams(cluster) as (_, a, b), a.lock("/a/locks/one"):
        assert (await a.get("/a/old")).data == b"secret"
        for path in ("/a/old", "/a/missing"):
            with pytest.raises(quorate.NoAuth):
                await b.get(path)
        async with cluster.connect() as stranger:
            with pytest.raises(quorate.NoAuth):
                await stranger.exists("/a")


@in_virtual_time(**WITH_OPERATOR)
async def test_dns_shows_only_what_everybody_may_read(cluster):
    """A closed name does not even exist there, however it is spelled."""
    async with two_teams(cluster) as (_, a, _), a.members("/a/Web").join(b"10.0.0.7:80"):
        await a.create("/a/secret")
        names = Zone(cluster.tree(), shows_tree=True)
        assert names.find([b"a"]) is names.find([b"a", b"web"]) is None
        public = Grant(b"/a/Web", "world", "anyone", READ)
        await set_policy(cluster, grants=[grant("/a", "a"), public])
        assert names.find([b"a", b"web"]).notes == [b"10.0.0.7:80"]
        assert names.find([b"a", b"secret"]) is None


@in_virtual_time(**WITH_OPERATOR)
async def test_a_snapshot_has_the_policy(cluster):
    """So has the digest; and a tree that loads a snapshot without one forgets its own."""
    copy, without = Tree(), list(cluster.tree().snapshot())
    async with two_teams(cluster):
        copy.restore(cluster.tree().snapshot())
        assert copy.state.is_gated
        assert copy.digest() == cluster.tree().digest()
        copy.state.set_policy(copy.state.gate.policy._replace(grants=[]))
        assert copy.digest() != cluster.tree().digest()
    copy.restore(without)
    assert not copy.state.is_gated


@in_virtual_time(groups=2)
async def test_a_public_status_names_no_path(cluster, client):
    """Losses and frozen objects still show that they exist."""
    cluster.tree().state.group.trust.note([Loss(1, "/secret: it is empty", [b"/secret/x"])])
    status = without_paths(cluster.leader().core.status() | {"objects_frozen": ["/secret/o"]})
    assert "secret" not in str(status)
    assert len(status["objects_frozen"]) == len(status["group"]["losses"]) == 1


@pytest.mark.parametrize("acl", [quorate.OPEN_ACL, quorate.PARENT_ACL])
@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_ensure_is_refused_outside_the_grants(cluster, acl):
    """Within them, it still accepts a znode that only ACLs hide."""
    async with two_teams(cluster) as (ops, a, _):
        for path in ("/typo", "/typo/x", "/b"):
            with pytest.raises(quorate.NoAuth, match=f"{path}: .*no grant"):
                await a.ensure(path, acl=acl)
        for path in ("/a/closed", "/a/closed/x"):
            await ops.create(path, acl=[quorate.AclEntry.digest("other", "pw")])
        for path in ("/a", "/a/closed/x", "/a/new/x"):
            await a.ensure(path, acl=acl)
            assert await ops.exists(path)
