"""Admits a worker's class under its name, and stores its description in the class's znode."""

from typing import Protocol

from quorate.client.core import requests
from quorate.client.core.actors import identity
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.identity import Description
from quorate.client.core.actors.store import Store, partitions_in
from quorate.client.core.recipes.participant import value_of
from quorate.client.errors import BadVersion, NoAuth
from quorate.client.values import Znode
from quorate.errors import InvalidClass
from quorate.protocol.actor_layout import ROOT, folder_of


class Program(Protocol):
    """What a worker can tell about a stored class from its own program. In doubt, it says no."""

    def lacks(self, old: Description) -> bool:
        """Whether the program no longer has the class."""
        ...


def register(store: Store, new: Description, program: Program, partitions: int) -> Steps[None]:
    """Create the class, or add a release to it. Raises as ``check`` does.

    The write is conditional, so of two workers that start together, one sees the other's class.
    """
    while True:
        znode = yield from check(store, new, program)
        if znode is None or not znode.data:
            yield from store.create_class(new.name, partitions, [new])
            continue
        releases = identity.with_release(identity.releases_in(znode.data), new)
        data = identity.encode(partitions_in(new.name, znode.data), releases)
        if data != znode.data:
            path = f"{ROOT}/{new.name}"
            answer = yield from store.replace(path, data, znode.version, znode.stat.mzxid)
            if isinstance(answer, BadVersion):
                continue
            value_of(answer)
        yield from store.prepare(new.name, partitions, new)
        return


def check(store: Store, new: Description, program: Program) -> Steps[Znode | None]:
    """Return the class's znode, and change nothing.

    Raises:
        InvalidClass: the name is another class's, or the class was renamed or moved in silence.
    """
    znode = yield from store.latest(f"{ROOT}/{new.name}")
    data = znode.data if znode else b""
    releases = identity.releases_in(data)
    if error := identity.refusal_of(new, releases):
        (workers,) = yield from store.read(requests.children, f"{ROOT}/{new.name}/workers")
        if workers or not identity.inherits_nothing(new, releases):
            raise error
    elif old := identity.moved_from(new, releases):
        raise identity.refusal(new, old)
    # A class whose znode has only the digits has had workers, so its name is not new.
    if not new.is_named and not data.isdigit() and all(it.is_unserved for it in releases):
        (names,) = yield from store.read(requests.children, ROOT)
        for name in sorted(filter(str.isidentifier, names or ())):
            try:
                yield from _refuse_if_renamed(store, new, name, program)
            except NoAuth:  # another application's
                continue
    return znode


def _refuse_if_renamed(store: Store, new: Description, name: str, program: Program) -> Steps[None]:
    (znode,) = yield from store.read(requests.get_from_owner, f"{ROOT}/{name}")
    if name == new.name or znode is None or not (releases := identity.releases_in(znode.data)):
        return
    if not (identity.may_be_renamed(new, releases[-1]) and program.lacks(releases[-1])):
        return
    numbers = range(partitions_in(name, znode.data))
    folders = [folder_of(name, n, it) for n in numbers for it in ("state", "inbox", "failed")]
    if any(it and it.num_children for it in (yield from store.read(requests.exists, *folders))):
        raise InvalidClass(
            f"{new} seems to be the class {name} under a new name, and would start without its "
            f'stored actors. To keep them, write @quorate.named("{name}") above the class; to '
            f'start empty, write @quorate.named("{new.name}")'
        )
