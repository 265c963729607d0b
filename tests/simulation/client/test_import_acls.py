"""An import from a backup, on znodes whose ACLs others have set."""

from unittest.mock import AsyncMock

import pytest

import quorate
from quorate import OPEN_ACL, READ_ACL, AclEntry, Permission
from quorate.cli.importing import loans, object_requests
from quorate.cli.importing.writer import Writer
from quorate.client.values import LOAN_BEGIN, LOAN_END, acl_for_contenders
from quorate.tree import requests
from simulation.client.test_import_backup import backup, bring, contents, wipe
from support.mutants import catches
from support.teams import WITH_OPERATOR, digest_id, login
from support.virtual_time import in_virtual_time


def entry(name, permissions=Permission.ALL):
    return AclEntry(permissions, "digest", digest_id(name))


async def replaced(cluster, client, then, now, data=b"new"):
    """A backup with a secret, whose path somebody has created again."""
    await client.create("/app", b"secret", acl=then)
    saved = backup(cluster)
    await client.delete("/app")
    await client.create("/app", data, acl=now)
    return saved


def writes_data_first(patches):
    patches.put(loans, "hides_more", lambda *_: False)


@pytest.mark.parametrize(
    "now",
    [
        (entry("ann"), LOAN_BEGIN, *OPEN_ACL, LOAN_END),
        (entry("ann"), LOAN_BEGIN, entry("eve"), LOAN_END),
        (entry("ann"), entry("eve", Permission.ADMIN)),
        (entry("eve"),),
    ],
)
@catches(writes_data_first)
@in_virtual_time(**WITH_OPERATOR)
async def test_neither_value_gains_a_reader_while_it_is_overwritten(cluster, client, now):
    """Not by entries that look like a loan, and not by the right to change the ACL."""
    saved, set_data = await replaced(cluster, client, [entry("ann")], now), Writer._set_data
    readers = []

    async def watched(*given):
        acl, reading = contents(cluster)[b"/app"][1], Permission.READ | Permission.ADMIN
        readers.append({it for it in acl if it.permissions & reading})
        await set_data(*given)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Writer, "_set_data", watched)
        await bring(cluster, saved, user="ops", overwrites=True)
    assert readers == [{entry("ann")} & set(now)]
    assert contents(cluster)[b"/app"] == (b"secret", (entry("ann"),), 0)


@in_virtual_time()
async def test_a_hidden_password_gets_no_secret(cluster, client):
    """With equal data, the import warns that it could not compare the ACL."""
    ann, app = entry("ann", Permission.READ | Permission.WRITE), entry("app", Permission.READ)
    saved = await replaced(cluster, client, [ann, app], [ann, app._replace(id="app:other")])
    assert "ADMIN" in (await bring(cluster, saved, user="ann", overwrites=True)).rest["/app"]
    assert contents(cluster)[b"/app"][0] == b"new"
    assert "not compared" in (await bring(cluster, backup(cluster), user="ann")).warnings[0]


def ignores_the_czxid(patches):
    patches.put(requests, "is_own_session", lambda _: False)


@pytest.mark.parametrize("now", [READ_ACL, (*OPEN_ACL, LOAN_BEGIN, entry("ann"), LOAN_END)])
@catches(ignores_the_czxid)
@in_virtual_time(**WITH_OPERATOR)
async def test_a_znode_that_is_created_meanwhile_keeps_its_acl(cluster, client, now):
    """Both when the import overwrites an ACL and when it ends a loan."""
    saved, set_acl = await replaced(cluster, client, OPEN_ACL, now, b"secret"), Writer._set_acl

    async def late(*given):
        await client.delete("/app")
        await client.create("/app", acl=[entry("app")])
        return await set_acl(*given)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Writer, "_set_acl", late)
        assert (await bring(cluster, saved, user="ops", overwrites=True)).rest
    assert contents(cluster)[b"/app"][1] == (entry("app"),)


@pytest.mark.parametrize("data", [b"secret", b"other"])
@catches(ignores_the_czxid)
@in_virtual_time(**WITH_OPERATOR)
async def test_a_value_that_is_written_meanwhile_gets_no_further_readers(cluster, client, data):
    """Whether or not the import has replaced the data first."""
    saved = await replaced(cluster, client, OPEN_ACL, [entry("app")], data)
    set_acl = Writer._set_acl

    async def late(writer, *given):
        await writer.client.set("/app", b"private")
        return await set_acl(writer, *given)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Writer, "_set_acl", late)
        report = await bring(cluster, saved, user="ops", overwrites=True)
    assert contents(cluster)[b"/app"][:2] == (b"private", (entry("app"),))
    assert "during the import" in report.rest["/app"]


@pytest.mark.parametrize("is_written", [False, True])
@in_virtual_time(groups=2)
async def test_the_same_holds_for_a_spread_path(cluster, client, is_written):
    """Its ACL is replaced by a transaction across groups."""
    saved, set_acl = await replaced(cluster, client, OPEN_ACL, OPEN_ACL, b"secret"), Writer._set_acl
    await client.spread("/app")
    await client.set_acl("/app", [entry("app")])

    async def late(writer, *given):
        if is_written:
            await writer.client.set("/app", b"private")
        return await set_acl(writer, *given)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Writer, "_set_acl", late)
        report = await bring(cluster, saved, user="app", overwrites=True)
    assert (report.different, report.overwritten) == (is_written, not is_written)
    acls = {cluster.tree(n).state.znodes.shown(b"/app").acl.entries for n in (1, 2)}
    assert acls == {(entry("app"),) if is_written else OPEN_ACL}


@in_virtual_time()
async def test_no_acl_is_replaced_where_the_nodes_cannot_tell_znodes_apart(
    cluster, client, monkeypatch
):
    """The data stays too."""
    saved = await replaced(cluster, client, READ_ACL, OPEN_ACL)
    monkeypatch.setattr(object_requests, "_ask_saved", AsyncMock(return_value=None))
    assert "ZooKeeper lacks that" in (await bring(cluster, saved, overwrites=True)).rest["/app"]
    assert contents(cluster)[b"/app"] == (b"new", OPEN_ACL, 0)


@in_virtual_time(groups=2)
async def test_the_acl_of_a_spread_path_is_replaced_in_all_groups(cluster, client):
    """Its copies have different czxids."""
    saved = await replaced(cluster, client, READ_ACL, OPEN_ACL)
    await client.spread("/app")
    assert (await bring(cluster, saved, overwrites=True)).overwritten == 1
    assert {cluster.tree(n).state.znodes.shown(b"/app").acl.entries for n in (1, 2)} == {READ_ACL}


@pytest.mark.parametrize("is_admin", [False, True])
@in_virtual_time(**WITH_OPERATOR)
async def test_no_child_blocks_the_counter_of_an_unreadable_parent(cluster, client, is_admin):
    """It comes only if the importer can raise that counter; a dry run says the same."""
    acl = [AclEntry(Permission.CREATE | Permission.ADMIN * is_admin, "world", "anyone")]
    await client.create("/app", acl=acl)
    name, saved = await client.create("/app/n-", sequential=True), backup(cluster)
    await wipe(cluster)
    await client.create("/app", acl=acl)
    for is_dry in (True, False):
        assert (await bring(cluster, saved, name, is_dry=is_dry)).failed == (not is_admin)
    assert (await client.create("/app/n-", sequential=True) > name) == is_admin


@pytest.mark.parametrize("scheme", ["digest", "sasl"])
@in_virtual_time(**WITH_OPERATOR)
async def test_nothing_is_lent_to_a_certificate_beside_a_login(cluster, client, scheme):
    """Other teams may have the same certificate."""
    own = entry("ann") if scheme == "digest" else AclEntry(Permission.ALL, "sasl", "ann")
    await client.create("/app/k", make_parents=True)
    await client.set_acl("/app", [entry("app")])
    saved, run, seen = backup(cluster), Writer.run, set()
    await wipe(cluster)

    async def with_certificate(writer):
        session = cluster.tree().sessions[writer.client.session.id]
        session.identities += (("x509", "CN=everybody"), (own.scheme, own.id))
        await run(writer)

    def look(*_):
        seen.update(contents(cluster).get(b"/app", (b"", ()))[1])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Writer, "run", with_certificate)
        assert (await bring(cluster, saved, user="ann", on_progress=look)).created == 2
    assert seen == {entry("app"), LOAN_BEGIN, own, LOAN_END}


def test_zookeeper_lends_nothing_to_a_certificate_either():
    """It shows no hash, so only ``auth`` could name the login."""
    acl, ann = (entry("app"),), ("digest", "ann")
    assert loans.lent(acl, Permission.CREATE, [ann])[2].scheme == "auth"
    with pytest.raises(quorate.NoAuth, match="SASL"):
        loans.lent(acl, Permission.CREATE, [ann, ("x509", "CN=everybody")])


@in_virtual_time(**WITH_OPERATOR)
async def test_a_loan_is_not_inherited_and_takes_no_other_entry_with_it(cluster, client):
    """The owner works on while the import is interrupted."""

    def interrupt(done, _total):
        if done:
            raise InterruptedError

    await client.create("/app/k", make_parents=True)
    await client.set_acl("/app", [entry("app")])
    saved = backup(cluster)
    await wipe(cluster)
    with pytest.raises(ExceptionGroup):
        await bring(cluster, saved, user="ann", on_progress=interrupt)
    async with cluster.connect(auth=login("app")) as app:
        await app.create("/app/new", acl=quorate.PARENT_ACL)
        lent = (await app.get_acl("/app")).entries
        await app.set_acl("/app", [*lent, entry("bob")])
    assert entry("ann") in lent
    assert [*contents(cluster)[b"/app/new"][1]] == acl_for_contenders(lent) == [entry("app")]
    assert (await bring(cluster, saved, user="ann")).rest == {"/app": "ACL"}
    assert contents(cluster)[b"/app"][1] == (entry("app"), entry("bob"))
