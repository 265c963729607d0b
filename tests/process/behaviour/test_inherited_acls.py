"""``PARENT_ACL``."""

import pytest

import quorate
from quorate import CREATOR_ACL, PARENT_ACL, READ_ACL, AclEntry
from support.behaviour import behaviour

PATH = "/app/value"


@behaviour("zookeeper")
async def test_ch_12_an_acl_is_inherited_at_creation(site, ann):
    """Also through missing parents and a chroot; a later change of the parent's is not."""
    await ann.authenticate("digest", "ann:secret")
    await ann.create(PATH, acl=CREATOR_ACL, make_parents=True)
    client = await site.connect(root=f"{site.root}{PATH}/root")
    await client.authenticate("digest", "ann:secret")
    await client.create("/a/b", acl=PARENT_ACL, make_parents=True)
    await client.create("/a/", acl=PARENT_ACL, sequential=True)
    await site.move()
    await client.counter("/c/d", acl=PARENT_ACL).add()
    await client.cache("/e/f", acl=PARENT_ACL).set(b"")
    await client.set_acl(await client.create("/g"), PARENT_ACL)
    await ann.sync()
    own, below = (
        [AclEntry.digest("ann", "secret"), *site.cluster.login],
        await ann.descendants(PATH),
    )
    wider = await ann.create(f"{PATH}/wider", acl=[*PARENT_ACL, *READ_ACL])
    await ann.set_acl(PATH, READ_ACL)
    assert [sorted((await ann.get_acl(each)).entries) for each in below] == [own] * 9
    assert set((await ann.get_acl(wider)).entries) == {*own, *READ_ACL}


@behaviour("zookeeper")
async def test_ch_12_what_cannot_inherit_is_refused(site, ann, bob):
    """Hidden digests, a missing parent, and the calls that cannot read first."""
    await ann.authenticate("digest", "ann:secret")
    world = AclEntry(quorate.Permission.READ | quorate.Permission.CREATE, "world", "anyone")
    await ann.create(PATH, acl=[*CREATOR_ACL, world], make_parents=True)
    await site.move()
    await bob.sync()
    with pytest.raises(quorate.NoAuth, match="ADMIN"):
        await bob.create(f"{PATH}/a", acl=PARENT_ACL)
    with pytest.raises(quorate.NoNode):
        await ann.create(f"{PATH}/a/b", acl=PARENT_ACL)
    for call in (
        lambda: ann.transaction().create(PATH, acl=PARENT_ACL),
        lambda: ann.lock(PATH, acl=PARENT_ACL),
        lambda: ann.barrier(PATH, 2, acl=PARENT_ACL).wait(),
        lambda: ann.members(PATH, acl=PARENT_ACL).join().open(),
        lambda: ann.job(PATH, print, every_ms=1_000, acl=PARENT_ACL).open(),
        lambda: ann.object(PATH, dict, acl=PARENT_ACL),
    ):
        with pytest.raises(quorate.UsageError, match="PARENT_ACL works in"):
            await call()
    assert await ann.children(PATH) == []
