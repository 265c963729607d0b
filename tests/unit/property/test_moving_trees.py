"""Several movers at once, among writes to all kinds of znodes, cuts, and snapshot files."""

import random
from itertools import count

import pytest

from quorate.client.core.recipes import calls
from quorate.client.core.requests import claim
from quorate.objects.classes import register
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import RECIPE_MODE
from quorate.protocol.groups import SPREAD, TransactionId, read_page
from quorate.protocol.jute import INT, Reader
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.tree.limits import quotas
from quorate.tree.objects import audits
from quorate.tree.objects.classes import switch_to
from quorate.tree.sessions.sessions import ADOPTED
from quorate.tree.state import check_state
from quorate.tree.store import snapshot
from quorate.tree.store.table import Packing
from quorate.tree.store.znode import shown_data
from quorate.tree.tree import Tree
from support import group_trees as ask
from support.group_trees import OWNER, ROUTING, SUPERVISOR, Waits, code_of
from support.object_replicas import host_with
from support.shop import Awkward
from support.tree_mover import TreeMover
from support.views import cut_request, in_view

ANN = ("digest", "ann:hash")
ACLS = [wire.OPEN_ACL_WIRE] * 3 + [wire.encode_acl((31, *ANN))]
NAMES = [b"a", b"b", b"c", b"d", b"e", b"f"]
PACKINGS = [Packing(), Packing(4, 2, 1, 2), Packing(1, 2, 0, 0)]
KIND = register(Awkward, is_checked=False)


class Replicas:
    """A group's tree and supervisor, and a twin that is loaded from the tree's snapshots."""

    def __init__(self, number: int, rng: random.Random) -> None:
        self.tree, self.twin = (
            Tree(packing=rng.choice(PACKINGS), host=host_with(Awkward)) for _ in range(2)
        )
        self.rng, self.capture, self.since = rng, None, []
        self.both(lambda tree: tree.begin_batch(0, 2))
        self.both(lambda tree: tree.found_group(number, 3, b"name"))
        self.both(lambda tree: tree.switch(switch_to(tree.state, KIND, 1), 1, 0))
        self.group = self.tree.state.group
        self.id = self.open(SUPERVISOR, ANN)

    def both(self, step):
        self.since.append(step)
        if self.capture is not None and self.rng.random() < 0.2:
            self.chunks.append(next(self.capture, b""))
        result = step(self.tree)
        assert step(self.twin) == result
        return result

    def open(self, *identities) -> int:
        password = ROUTING[:-4] + self.rng.randbytes(4)
        new = self.both(lambda tree: tree.open_session(password, 9, OWNER, identities).session_id)
        self.send(ask.routes(), new)
        return new

    def send(self, part: wire.Part, session: int = 0):
        def step(tree: Tree):
            out: list[bytes] = []
            blocked = tree.apply_frames(session or self.id, OWNER, part.frame(1), 5, out)
            return Waits(blocked[1]) if blocked else wire.decode_reply(out[0])

        return self.both(step)

    def ask(self, part: wire.Part) -> wire.Reply:
        out: list[bytes] = []
        self.tree.read(self.tree.sessions[self.id], part.frame(1), None, out)
        return wire.decode_reply(out[0])

    def snapshot(self) -> None:
        """Complete one, have the twin catch up from there, and begin the next."""
        if self.capture is not None:
            self.twin.restore([*self.chunks, *self.capture])
            self.twin.bind_classes()
            self.twin.begin_batch(self.time_ms, 2)
            for step in self.since:
                step(self.twin)
        assert self.tree.digest() == self.twin.digest()
        for tree in (self.tree, self.twin):
            tree.fold_changes()
            check_state(tree.state)
        self.capture, self.time_ms = self.tree.snapshot(), self.tree.time_ms
        self.since, self.chunks = [], []


class Work:
    """What clients see of the namespace may change by their writes, and by nothing else."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.groups = {number: Replicas(number, self.rng) for number in (1, 2, 3)}
        self.clients = {number: each.open(ANN) for number, each in self.groups.items()}
        self.movers: list = []
        self.cuts: dict[int, dict] = {}
        self.numbers = count(1)
        self.prepared: list[tuple[Replicas, TransactionId]] = []

    def run(self, steps: int) -> None:
        kinds = [self.write] * 16 + [self.move] * 8 + [self.request, self.begin] * 2
        kinds += [self.expire, self.tick, self.quota, self.cut, self.look, Replicas.snapshot]
        kinds += [self.claim, self.prepare, self.finish]
        for _ in range(steps):
            self.rng.choice(kinds)(self.groups[self.rng.randint(1, 3)])
        for each in self.groups.values():
            each.snapshot()

    @property
    def shards(self):
        return max((each.group.shards for each in self.groups.values()), key=lambda s: s.version)

    def namespace(self) -> dict[bytes, tuple]:
        shards, found = self.shards, {}
        for number, each in self.groups.items():
            for path, znode in each.tree.znodes.items():
                if path != b"/" and shards.owner_of(path) == number:
                    found[path] = (
                        *(shown_data(znode), znode.czxid, znode.mzxid, znode.version),
                        *(znode.acl.wire, znode.aversion, min(znode.ephemeral_owner, 1)),
                    )
        return found

    def path(self) -> bytes:
        path = self.rng.choice([b"", *sorted(self.paths())])
        if not path or (path.count(b"/") < 4 and self.rng.random() < 0.5):
            return path + b"/" + self.rng.choice(NAMES[: 6 if path else 2])
        return path

    def paths(self) -> list[bytes]:
        owner_of = self.shards.owner_of
        return [
            path
            for number, each in self.groups.items()
            for path in each.tree.state.znodes
            if path != b"/" and owner_of(path) == number
        ]

    def write(self, _: Replicas) -> None:
        rng, path = self.rng, self.path()
        number, data = self.shards.owner_of(path), rng.randbytes(rng.randrange(9))
        home = self.groups[number]
        method, argument = rng.choice([("grow", 1), ("until", home.tree.time_ms + 3_000)])
        asked = KIND.interface.methods[method].encode((argument,), {})
        call = calls.command(path, "", KIND.name.encode(), asked, next(self.numbers), b"")
        choices = [wire.Part(call.opcode, call.body)]
        if path not in home.tree.znodes:
            choices += [wire.create(path, data, 0, rng.choice(ACLS))] * 5
            choices += [wire.create(path, data, mode) for mode in (1, 4, RECIPE_MODE)]
            choices.append(wire.create(path, data, 5, ttl_ms=2_000))
        else:
            below = [each for each in home.tree.znodes if each.startswith(path + b"/")]
            deletes = [wire.delete(each) for each in sorted([path, *below], reverse=True)]
            choices += [wire.set_data(path, data), wire.set_acl(path, rng.choice(ACLS))]
            choices += [deletes[-1], wire.multi([*deletes, wire.check(path, -1)])]
            if len(below) < 5:
                choices.append(wire.multi([*deletes, wire.create(path, data, rng.randrange(2))]))
        home.send(rng.choice(choices), self.clients[number])

    def request(self, _: Replicas) -> None:
        rng, path = self.rng, self.path()
        path = b"/".join(path.split(b"/")[: rng.randint(2, 4)])
        owners, source = self.shards.owners_of_ranges(path), self.shards.owner_of(path)
        ranges = b""
        if rng.random() < 0.15:
            source = rng.choice(owners)
            ranges = bytes([n for n in range(rng.randrange(2), 256, 2) if owners[n] == source])
        target = rng.choice([SPREAD, *[1, 2, 3] * 5])
        self.groups[source].send(ask.reshard(path, target, ranges))

    def begin(self, source: Replicas) -> None:
        """Start a mover or a sweeper beside the others, as a deposed leader's may run."""
        group, now_ms = source.group, source.tree.time_ms
        if any(each[0] == group.number for each in self.movers) and self.rng.random() < 0.9:
            return
        mover = TreeMover(self.groups, group.number, self.rng.choice([100, 400, 2_000]))
        mover.mover._numbers = count(next(self.numbers) << 32)
        if group.pending(now_ms).has_strays and self.rng.random() < 0.7:
            self.movers.append((group.number, mover.steps(mover.mover.sweep())))
        elif group.reshards:
            path = self.rng.choice(list(group.reshards))
            self.movers.append((group.number, mover.steps(mover.mover.move(path))))

    def move(self, _: Replicas) -> None:
        if self.movers:
            mover, before = self.rng.choice(self.movers), self.namespace()
            for _ in range(self.rng.choice([1, 2, 12])):
                if next(mover[1], None) is None:
                    self.movers.remove(mover)
                    break
            assert self.namespace() == before

    def claim(self, home: Replicas) -> None:
        passwords = [
            each.tree.sessions[self.clients[number]].password
            for number, each in self.groups.items()
        ]
        request, before = claim(self.shards.version, passwords, []), self.namespace()
        home.send(wire.Part(request.opcode, request.body), self.clients[home.group.number])
        assert self.namespace() == before

    def prepare(self, _: Replicas) -> None:
        path, rng = self.path(), self.rng
        number = self.shards.owner_of(path)
        txn = TransactionId(number % 3 + 1, 1, next(self.numbers))
        part = rng.choice([wire.create(path), wire.delete(path), wire.set_data(path, b"txn")])
        if not code_of(self.groups[number].send(ask.prepare(txn, part))):
            self.prepared.append((self.groups[number], txn))

    def finish(self, _: Replicas) -> None:
        if self.prepared:
            home, txn = self.prepared.pop(0)
            assert home.send(ask.finish(txn, mark=home.tree.state.mark)).error == 0

    def expire(self, home: Replicas) -> None:
        def step(tree: Tree) -> bool:
            tree.expire_session(session)
            return tree.state.group.parking.drop(session) is None

        adopted = [
            number for number, each in home.tree.sessions.items() if each.standing == ADOPTED
        ]
        session = self.rng.choice([self.clients[home.group.number], *adopted])
        if home.both(step) and session not in adopted:
            self.clients[home.group.number] = home.open(ANN)

    def tick(self, home: Replicas) -> None:
        time_ms, paths = home.tree.time_ms + 500, tuple(sorted(home.tree.state.objects))
        for each in self.groups.values():
            each.both(lambda tree: tree.begin_batch(time_ms, 2))
        home.both(lambda tree: [tree.reap(path, time_ms) for path in tree.reapable(time_ms)])
        home.both(lambda tree: [tree.wake(path, 5) for path in paths])
        home.both(lambda tree: tree.audit(audits.Audit(audits.MARK, 0, paths), 5))
        home.both(lambda tree: tree.host.marked.hashes)

    def quota(self, home: Replicas) -> None:
        """One that is deleted at once stays counted for a while, but not on a restored node."""
        top = b"/zookeeper/quota/" + self.rng.choice(NAMES[:2])
        stats = top + b"/zookeeper_stats"
        for part in (wire.create(top), wire.create(stats), wire.delete(stats), wire.delete(top)):
            home.send(part)

    def cut(self, _: Replicas) -> None:
        number = next(self.numbers)
        if all(each.send(cut_request(number)).body[0] for each in self.groups.values()):
            self.cuts[number] = self.namespace()

    def look(self, _: Replicas) -> None:
        """Each child is listed and counted by one group, now and in a view."""
        if any(each.group.ledger.prepared for each in self.groups.values()):
            return
        number = self.rng.choice([0, *list(self.cuts)[-3:]])
        known = self.cuts[number] if number else self.namespace()

        def answers(part: wire.Part) -> list[wire.Reply]:
            part = in_view(number, part) if number else part
            replies = [each.ask(part) for each in self.groups.values()]
            assert {reply.error for reply in replies} <= {0, ErrorCode.MOVED}
            return [reply for reply in replies if not reply.error]

        for path in self.rng.sample(list(known), min(len(known), 5)):
            data = known[path][0]
            assert [reply.data() for reply in answers(wire.get(OpCode.GET_DATA, path))] == [data]
            pages = [reply.body for reply in answers(ask.page(path))]
            names = [path + b"/" + name for each in pages for name in read_page(Reader(each)).names]
            assert sorted(names) == sorted(p for p in known if p.rpartition(b"/")[0] == path)
            assert sum(INT.unpack(each[-12:-8])[0] for each in pages) == len(names)
        counts = [reply.body[8:] for reply in answers(wire.get(OpCode.COUNT, b"/"))]
        assert sum(map(int.from_bytes, counts)) == len(known) + 3


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_a_move_changes_nothing_that_clients_see(seed: int, monkeypatch) -> None:
    """Nor what a view shows; and a replica that is loaded from a snapshot file agrees."""
    monkeypatch.setattr(snapshot, "CHUNK_SIZE", 200)
    monkeypatch.setattr(quotas, "ZNODES_PER_CHANGE", 1)
    work = Work(seed)
    work.run(1_500)
    assert work.shards.version > 0
