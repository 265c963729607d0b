"""One seed's deployments and rollbacks, with real workers and callers in virtual time."""

import asyncio
from functools import cache
from itertools import count
from unittest.mock import patch

import pytest
from msgspec.structs import replace

import quorate
from quorate.actors import classes
from quorate.cli.actors.scan import Scan
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, folder_of, parse_letter, partition_of
from simulation.actors.edited.books import REMINDER_MS, Books, Written
from simulation.actors.edited.edits import edit
from simulation.actors.edited.meaning import Thing
from simulation.actors.edited.program import Author
from simulation.actors.edited.release import Release
from support.virtual_time import SimulatedCluster, until

PARTITIONS = 2
KEYS = ("ann", "bob", "carl", "dora")
DEPLOYMENTS = (1, 1, 1, 2, 3)
SETTLE_SECONDS = 0.09


def play(seed, folder, kinds=()):
    """Run a history, whose sources stay in ``folder``; return ``Books.outcomes``.

    Its edits are of these ``kinds`` where possible; by default, of all.
    """
    history = _History(seed, folder / str(seed), kinds)
    try:
        # Each start of a worker would inspect the same source again, which is slow.
        with patch.object(classes, "_layout_of", cache(classes._layout_of)):
            history.cluster.run(history.run)
    except Exception as error:
        error.add_note("\n".join([f"seed {seed}, in {folder / str(seed)}:", *history.steps]))
        raise
    return history.books.outcomes


class _History:
    def __init__(self, seed, folder, kinds):
        self._kinds = kinds
        self._rng, self._folder, self.cluster = Author(seed), folder, SimulatedCluster(seed=seed)
        self.books, self.steps = Books(self._rng, self.cluster.loop.fail), []
        self._releases, self._workers, self._listeners = [], {}, {}
        self._tags, self._ports, self._ahead_ms = count(1), count(7_000), 0
        self._letters = {}  # the tag of each message, by its encoded call

    async def run(self):
        rng, old = self._rng, await self._release(self._rng.program())
        self._name = old.program.actor.name
        await old.do(self._start, old)
        await old.do(self._show, old, KEYS[0])  # it is only shown, and one key stays unused
        for key in KEYS[1:-1] * 2:
            await old.do(self._call, old, key)
        for _ in range(rng.choice(DEPLOYMENTS)):
            program = old.program
            for _ in range(rng.choice((1, 1, 2, 3))):
                program = edit(rng, program, [it.program for it in self._releases], self._kinds)
            new = await self._release(program)
            if await self._deploy(new, sender=old):
                await self._side_by_side(old, new)
                if rng.random() < 0.5:
                    old = new
                    continue
                await self._deploy(old, sender=new)
        for release in self._releases:  # whatever was refused, its writer still reads
            left = [*self.books.states.values(), *self.books.jobs.values()]
            if any(it.writer is release.program and it in self.books.refusals for it in left):
                await self._deploy(release)

    async def _release(self, program):
        folder = self._folder / f"release{len(self._releases)}"
        self.steps.append(f"{folder.name}: {'; '.join(kind for kind, _ in program.edits)}")
        release = Release(program, folder, self.cluster, self._listeners, self.books.probe)
        await release.do(release.client.open)
        self._releases.append(release)
        return release

    # ---- workers ---------------------------------------------------------------------------------

    async def _start(self, release):
        listen = f"127.0.0.1:{next(self._ports)}"
        worker = quorate.worker(release.client, [release.actor], listen=listen)
        worker._settings = worker._settings._replace(partitions=PARTITIONS, quiet_ms=10)
        self._workers[release] = await worker.open()
        await self._set_date(worker)

    async def _set_date(self, worker):
        worker.core.host.ahead_ms = self._ahead_ms
        worker.core.look_at_clock()

    async def _side_by_side(self, old, new):
        self.steps.append(f"{old.name} beside {new.name}")
        await old.do(self._start, old)
        await until(lambda: all(len(it.core.partitions) == 1 for it in self._workers.values()))
        for key in KEYS:
            for caller in self._rng.sample((old, new), 2):
                await caller.do(self._call, caller, key)

    async def _deploy(self, new, sender=None):
        """Let ``new`` alone meet all that is stored, as predicted; False if it is no successor."""
        self.steps.append(f"deploy {new.name}")
        while self._workers:
            release, worker = self._workers.popitem()
            await release.do(worker.close)
        for key in self._rng.choices(KEYS, k=3) if sender else ():
            await sender.do(self._send, sender, key)
        return await new.do(self._check_and_serve, new)

    async def _check_and_serve(self, new):
        books, problems, first = self.books, [], self._releases[0].program
        scan = Scan(new.client, [classes.ActorClass(new.actor)], problems.append, lambda: None)
        await scan.run()
        (tally,), identity = scan.tallies, Written("class", Thing(first.actor, first, {}), first)
        if refusals := [it.reason for it in problems if it.what == "class"]:
            with pytest.raises(quorate.InvalidClass) as refusal:
                await self._start(new)
            assert refusals == [str(refusal.value)]
            books.refused(*refusals, [new], identity)
            books.outcomes["predicted", "class"] += 1
            return False
        if not tally.is_known:
            books.refused(str(scan.others), [new], identity)
            return False
        assert tally.waiting + tally.failed + tally.reminders == len(books.jobs), "a job is lost"
        predicted = await self._judge_prediction(new, problems)
        await self._retry_failed(new)
        jobs, queue = dict(books.jobs), [it for _, it, _ in await self._mail(new, "inbox")]
        self._ahead_ms += 2 * REMINDER_MS
        await self._start(new)
        await self._await_jobs(new, jobs, queue, predicted)
        for key in KEYS:
            if key in books.states:
                is_read = await self._show(new, key)
                assert is_read == (key not in predicted), f"--check was wrong on {key}: {problems}"
        return True

    async def _judge_prediction(self, new, problems):
        """Return the keys and jobs that the check has named, each with a true cause."""
        mail = await self._mail(new, "inbox") + await self._mail(new, "failed")
        by_path, predicted = {path: job for path, job, _ in mail}, set()
        for it in problems:
            if it.what == "reminder":
                subject = it.key, it.name.rpartition(".")[2]
            else:
                subject = it.key if it.what == "record" else by_path[it.path]
            self.books.refused(it.reason, [new], (self.books.states | self.books.jobs)[subject])
            self.books.outcomes["predicted", it.what] += 1
            predicted.add(subject)
        return predicted

    async def _await_jobs(self, new, jobs, queue, predicted):
        """Exactly those run that the check has passed, unless they wait behind a stuck one."""
        books, stuck = self.books, {}
        blocked = {job for job in jobs if job in predicted or job[0] in predicted}
        for job in queue:
            if jobs[job].channel == "message" and (job in blocked or job[0] in stuck):
                stuck.setdefault(job[0], job)
                blocked.add(job)
        for _ in range(20):
            await asyncio.sleep(SETTLE_SECONDS)
            reasons = {job: it.reason for _, job, it in await self._mail(new, "inbox")}
            left = {job for job, it in jobs.items() if books.jobs.get(job) is it}
            left = {job for job in left if job in reasons or jobs[job].channel == "reminder"}
            if left == blocked and all(map(reasons.get, stuck.values())):
                break
        assert left == blocked, f"--check predicted {predicted}, but {left} are left: {reasons}"
        for key, job in stuck.items():
            books.refused(reasons[job], [new], jobs[job], books.states.get(key))

    # ---- callers ---------------------------------------------------------------------------------

    def _ask(self, caller, key, channel):
        """A random call: its tag, stub and arguments."""
        method = self._rng.choice([it for it in caller.program.methods if it.kind == "command"])
        tag, given = (
            next(self._tags),
            {it.name: caller.make(self._rng, it.hint) for it in method.parts},
        )
        self.books.jobs[key, tag] = Written(channel, caller.thing(method, given), caller.program)
        return tag, getattr(caller.client.actor(key, caller.actor), method.name), given.values()

    async def _call(self, caller, key):
        books, (tag, stub, arguments) = self.books, self._ask(caller, key, "argument")
        try:
            answer = await stub(tag, *arguments)
        except quorate.QuorateError as error:
            answer = error
        asked = books.jobs.pop((key, tag), None)
        if tag not in books.answers:
            assert isinstance(answer, quorate.CallFailed), answer
            books.refused(str(answer), self._holders(key), asked, books.states.get(key))
        elif isinstance(answer, Exception) and type(answer) not in caller.classes:
            books.refused(str(answer), [caller], books.answers[tag])
            is_denied = asked is None and isinstance(answer, quorate.DidNotHappen)
            assert not is_denied, f"the command was saved, but its caller hears {answer!r}"
        else:
            books.read(books.answers[tag], caller, caller.meaning(answer))

    async def _show(self, caller, key):
        try:
            await caller.client.actor(key, caller.actor).show()
        except quorate.CallFailed as error:
            self.books.refused(str(error), self._holders(key), self.books.states.get(key))
            return False
        return True

    def _holders(self, key):
        place = self._name, partition_of(key, PARTITIONS)
        return [release for release, it in self._workers.items() if place in it.core.partitions]

    # ---- messages --------------------------------------------------------------------------------

    async def _send(self, sender, key):
        tag, stub, arguments = self._ask(sender, key, "message")
        self._letters[stub.encode((tag, *arguments), {})] = tag
        await sender.client.send(stub, tag, *arguments)

    async def _mail(self, release, box):
        """The path, job and content of each letter; those of one actor are in order."""
        found = []
        for folder in (folder_of(self._name, number, box) for number in range(PARTITIONS)):
            for name, znode in (await release.client.children_data(folder)).items():
                it = records.decode(znode.data, records.Letter)
                tag = records.method_of(it.asked) if it.reminder else self._letters[it.asked]
                found.append((f"{folder}/{name}", (parse_letter(name)[1], tag), it))
        return found

    async def _retry_failed(self, release):
        """Do as ``quorate actors retry --all``, and clear the reasons that others have left."""
        for path, _, letter in await self._mail(release, "inbox"):
            if letter.reason:
                await release.client.set(path, records.encode(replace(letter, reason="")))
        for path, (key, _), letter in await self._mail(release, "failed"):
            inbox = Actor(self._name, partition_of(key, PARTITIONS), key).path("inbox") + "-"
            async with release.client.transaction() as change:
                change.delete(path)
                change.create(inbox, records.encode(replace(letter, reason="")), sequential=True)
