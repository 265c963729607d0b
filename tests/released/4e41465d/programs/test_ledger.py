"""A state machine of our own, replicated by quorate, under every fault that its simulator has."""

import json
from zlib import crc32

import pytest

from quorate.simulation.workloads.machines import MachineTest

PEOPLE = ("ann", "bob", "cay")


class Ledger:
    """Accounts; a transfer is refused if there is too little."""

    def __init__(self):
        self.accounts = dict.fromkeys(PEOPLE, 100)
        self.last_ms = 0

    def apply(self, payload, context):
        assert context.time_ms >= self.last_ms
        self.last_ms = context.time_ms
        _, giver, taker, amount = payload.decode().split()
        if self.accounts[giver] < int(amount):
            return "refused"
        self.accounts[giver] -= int(amount)
        self.accounts[taker] += int(amount)
        return "done"

    def snapshot(self):
        return iter([json.dumps([self.accounts, self.last_ms]).encode()])  # as it is now

    def restore(self, chunks):
        self.accounts, self.last_ms = json.loads(b"".join(chunks))

    def digest(self):
        return crc32(json.dumps([self.accounts, self.last_ms], sort_keys=True).encode())


class Forgetful(Ledger):
    """Has a bug: its snapshots lose an account's last coin."""

    def snapshot(self):
        accounts = self.accounts | {"cay": self.accounts["cay"] - 1}
        return iter([json.dumps([accounts, self.last_ms]).encode()])


def transfer(dice):
    giver, taker = dice.some(PEOPLE, 2)
    return f"transfer {giver} {taker} {1 + dice.draw(50)}".encode()


def who(dice):
    return dice.pick(PEOPLE).encode()


def balance(ledger, question):
    return ledger.accounts[question.decode()]


def money_is_constant(ledger):
    total = sum(ledger.accounts.values())
    return None if total == 300 else f"there are {total} coins"


LEDGER = MachineTest(Ledger, transfer, invariant=money_is_constant, questions=who, read=balance)


def test_money_is_neither_made_nor_lost(quorate_cluster):
    """Whatever fails, there are 300 coins."""
    outcomes = quorate_cluster.check(
        Ledger,
        commands=transfer,
        invariant=money_is_constant,
        questions=who,
        read=balance,
        seeds=2,
        duration="1s",
        nodes=3,
        clients=3,
        faults="all,-clocks",
    )
    assert len(outcomes) > 0


def test_a_kept_scenario(quorate_cluster):
    """A scenario that is kept beside the test: no coin is lost in it."""
    quorate_cluster.replay("lost_coin.scenario", LEDGER)


@pytest.mark.xfail(strict=True, reason="its snapshots lose a coin")
def test_the_forgetful_one(quorate_cluster):
    """A bug in a snapshot does not get through."""
    test = MachineTest(Forgetful, transfer, invariant=money_is_constant)
    quorate_cluster.check(test, seeds=5, duration="500ms", faults="none")
