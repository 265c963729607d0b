"""Group membership: which processes are alive, and what each says about itself."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Self

from quorate.client.config.address import Duration, encode_path, join
from quorate.client.core import requests
from quorate.client.core.recipes.parties import MemberCore
from quorate.client.core.watching import ChildrenInbox
from quorate.client.driver import abandoning
from quorate.client.engine import Engine
from quorate.client.errors import NoNode, as_unknown
from quorate.client.hooks.statements import Statement, entering, watched_exit
from quorate.client.recipes.blocks import is_leaving
from quorate.client.recipes.follow import Changes, read_queue
from quorate.client.values import AclEntry, Znode
from quorate.client.watch import Watch
from quorate.errors import DidNotHappen, UsageError
from quorate.protocol.recipe_layout import MEMBER, queue

if TYPE_CHECKING:
    from quorate.client.client import Client


class Members:
    """A set of live processes, which a client can join, list or follow. See ``Client.members``."""

    def __init__(
        self, client: "Client", engine: Engine, path: str, root: str, acl: Sequence[AclEntry]
    ) -> None:
        self.path = path
        self._client, self._root = client, root
        self._engine = engine
        self._member = partial(MemberCore, path, MEMBER, root=root, acl=acl)

    def join(
        self, note: bytes | str | None = None, *, timeout_ms: Duration | None = None
    ) -> Membership:
        """Be a member during a block: ``async with members.join(b"10.0.0.7:80")``."""
        return Membership(self._engine, self._engine.noted(self._member, note), timeout_ms)

    async def get(self, *, timeout_ms: Duration | None = None) -> list[bytes]:
        """The data (note) that each live member has given to ``join``, oldest member first."""
        members = await read_queue(self._client, self.path, (MEMBER,), timeout_ms)
        return [member.note for member in members]

    def changes(self) -> Changes[list[bytes]]:
        """Iterate over the list that ``get`` returns: now, and when members join or leave."""
        follower = _Follower(self._client, self._engine, self.path, self._root)
        watch = self._client.watch(self.path)  # that of the subtree omits unreadable members
        return Changes(self._engine, watch, follower.read, tuple, follower.edits)


class _Follower:
    """Keeps the notes of a group's members, and reads only those that are new or were edited."""

    def __init__(self, client: Client, engine: Engine, path: str, root: str) -> None:
        self._client, self._engine, self._path, self._root = client, engine, path, root
        self._inbox = ChildrenInbox(encode_path(path, root), len(root.encode()))
        self._children: dict[str, tuple[int, int, bytes] | None] = {}  # fence, number and note
        self.edits = Watch(engine, self._inbox, path)

    async def read(self, *, timeout_ms: Duration | None) -> list[bytes]:
        due_ms = self._engine.due(timeout_ms)
        await self.edits.skip(timeout_ms=timeout_ms)
        try:
            names = await self._client.children(self._path, timeout_ms=self._engine.left(due_ms))
        except NoNode:
            names = []
        changed, known = self._inbox.changed.copy(), self._children  # another thread may add more
        self._children = {it: known[it] for it in names if it in known and it not in changed}
        if "" in changed:
            self._children = {}
        for name in changed:
            del self._inbox.changed[name]
        await self._read([name for name in names if name not in self._children], due_ms)
        return [note for _, _, note in sorted(filter(None, self._children.values()))]

    async def _read(self, names: list[str], due_ms: int | None) -> None:
        paths = [join(self._path, name) for name in names]
        asked = [requests.get(encode_path(each, self._root), each) for each in paths]
        for request in asked:
            request.due_ms = due_ms
        for name, answer in zip(names, await self._engine.call_all(asked), strict=True):
            if isinstance(answer, Znode):
                places = queue([name], MEMBER) if answer.stat.is_ephemeral else []
                member = (answer.stat.fence, places[0].number, answer.data) if places else None
                self._children[name] = member
            elif not isinstance(answer, NoNode):
                raise answer


class Membership:
    """One member. It joins again by itself if its session expires or its znode is deleted."""

    def __init__(
        self, engine: Engine, member: Callable[[], MemberCore], timeout_ms: Duration | None
    ) -> None:
        self._engine = engine
        self._new_member = member
        self._timeout_ms = timeout_ms
        self._member: MemberCore | None = None

    async def open(self) -> Self:
        """Join. ``async with`` does this, and leaves at the end."""
        return await self._open(Statement())

    async def _open(self, statement: Statement) -> Self:
        if self._member is not None and not await is_leaving(self._engine, self._member):
            raise UsageError("this member has joined already; call join() for another one")
        due_ms = self._engine.due(self._timeout_ms)
        member = self._member = self._new_member()
        statement.on_end(self._engine.posting(abandoning(member)))
        try:
            await self._engine.enter(member, due_ms)
        except DidNotHappen as error:
            if member.may_have_joined:
                raise as_unknown(error, "others may see the member until it has left") from error
            raise
        return self

    async def close(self) -> None:
        """Leave the group."""
        member, self._member = self._member, None
        if member is not None:
            await self._engine.leave(member)

    async def __aenter__(self) -> Self:
        return await self._open(entering(self))

    @watched_exit
    async def __aexit__(self, *_: object) -> None:
        await self.close()
