"""The callers of accounts.py: tellers, and an auditor for each account."""

import asyncio
import random
from collections import Counter
from contextlib import AsyncExitStack, suppress

import quorate
from faults.workloads.account_checks import Call, History, Read
from faults.workloads.accounts import AMOUNT_MAX, Account, Place, Statement, TooMuch
from support.harness import PATIENCE

KEYS = [f"account-{number}" for number in range(12)]
CLIENTS = 3
TELLERS = 18
KINDS = {"deposit": 2, "transfer": 4, "pay": 2, "send": 1, "promise": 1, "query": 5}
HURRIED_MS = 300
"""The timeout of every other call. They keep the load up during a fault, and stay unknown."""
PATIENT_MS = 1000 * PATIENCE


class Callers:
    """They share one event loop, so each knows what all others were told.

    Attributes:
        counts: of answers, by what was told.
        problems: errors that no fault excuses.
    """

    def __init__(self, servers: str, seed: int, rate: float) -> None:
        self.history, self.counts, self.problems = History(), Counter[str](), list[str]()
        self._servers, self._rng, self._rate = servers, random.Random(seed), rate
        self._known: Counter[str] = Counter()
        self._exits, self._is_over = AsyncExitStack(), False
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Connect, open the accounts, and begin to call."""
        enter = self._exits.enter_async_context
        clients = [await enter(quorate.connect(self._servers)) for _ in range(CLIENTS)]
        self._client = clients[0]
        for key in KEYS:
            await self._client.actor(key, Account).open()
        work = [self._tell(f"teller-{n}", clients[n % CLIENTS]) for n in range(TELLERS)]
        self._tasks = [asyncio.create_task(it) for it in (*work, *map(self._keep_auditing, KEYS))]

    async def stop(self) -> None:
        """Wait for the calls under way, and begin no more."""
        self._is_over = True
        await asyncio.gather(*self._tasks)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._exits.aclose()

    async def poison(self) -> None:
        """Deposit nothing, by a call or a message."""
        call = Call("poisoner", self._rng.choice(("deposit", "send")), self._rng.choice(KEYS), 0)
        self._tasks.append(asyncio.create_task(self._call(self._client, call, PATIENT_MS)))

    async def _tell(self, name: str, client: quorate.Client) -> None:
        rng = self._rng
        while not self._is_over:
            await asyncio.sleep(rng.expovariate(self._rate / TELLERS))
            (kind,), (key, to) = rng.choices(list(KINDS), list(KINDS.values())), rng.sample(KEYS, 2)
            is_hurried = rng.random() < 0.5
            timeout_ms = HURRIED_MS if is_hurried else PATIENT_MS
            if kind != "query":
                amount = rng.randint(1, AMOUNT_MAX + (0 if kind == "send" else 10))
                await self._call(client, Call(name, kind, key, amount, to), timeout_ms)
            elif found := await self._read(client, key, timeout_ms):
                for entry in found.entries:
                    if entry.proof:  # the other half must be there too
                        await self._read(client, entry.proof.key, timeout_ms)

    async def _call(self, client: quorate.Client, call: Call, timeout_ms: float) -> None:
        name = f"#{len(self.history.calls)}#"
        self.history.calls[name] = call
        account = client.actor(call.key, Account, timeout_ms=timeout_ms)
        try:
            match call.kind:
                case "send":
                    await client.send(account.deposit, name, call.amount, "send", None)
                    place = Place(call.key, 0)
                case "deposit":
                    place = await account.deposit(name, call.amount, "deposit", None)
                case "promise":
                    place = await account.promise(name, call.amount)
                case _:
                    place = await getattr(account, call.kind)(name, call.amount, call.to)
        except quorate.QuorateError as error:
            call.told = "refused" if isinstance(error, quorate.DidNotHappen) else "unknown"
            if not (isinstance(error, TooMuch) and call.amount > AMOUNT_MAX):
                self._judge(error, timeout_ms, is_excused=call.kind == "send")
        else:
            call.told, call.length = "done", place.length
            self._learn(place)
        self.counts[call.told] += 1

    def _judge(self, error: Exception, timeout_ms: float, *, is_excused: bool = False) -> None:
        """``is_excused``: a write of the client's own, whose session may have expired."""
        if isinstance(error, TimeoutError):
            is_excused = timeout_ms == HURRIED_MS
        if not is_excused and "workers have ended" not in str(error):
            self.problems.append(f"a caller got {error!r}")

    def _learn(self, place: Place) -> None:
        self._known[place.key] = max(self._known[place.key], place.length)

    async def _read(
        self, client: quorate.Client, key: str, timeout_ms: float, first: int = -1
    ) -> Statement | None:
        known = self._known[key]
        try:
            found = await client.actor(key, Account, timeout_ms=timeout_ms).statement(first)
        except quorate.QuorateError as error:
            self._judge(error, timeout_ms)
            return None
        self.history.reads.append(Read(key, known, found.length, found.balance))
        for place in (Place(key, found.length), *(it.proof for it in found.entries if it.proof)):
            self._learn(place)
        return found

    async def _keep_auditing(self, key: str) -> None:
        """Empty the journal, so that the state stays small."""
        account = self._client.actor(key, Account, timeout_ms=PATIENT_MS)
        while not self._is_over:
            await asyncio.sleep(self._rng.uniform(0.5, 1.5))
            await self._audit(key)
            with suppress(quorate.OutcomeUnknown):
                await account.trim(max(len(self.history.journals[key]) - 1, 0))

    async def audit(self) -> None:
        """Bring the journals of the history up to date."""
        await asyncio.gather(*map(self._audit, KEYS))

    async def _audit(self, key: str) -> None:
        journal = self.history.journals[key]
        while True:
            if found := await self._read(self._client, key, PATIENT_MS, len(journal)):
                assert found.first == len(journal), f"{key} has lost entries: {found}"
                journal += found.entries
                if len(journal) >= found.length:
                    self.history.balances[key] = found.balance
                    return
            assert not self.problems, self.problems
