"""A shop whose objects three nodes host. They outlive a killed leader and an upgrade of a class.

    BASE=7000 python main.py

Clients connect to BASE+1 ..., nodes to BASE+11 ..., admin pages are on BASE+21 ...
"""

import asyncio
import http.client
import json
import os
import subprocess
import time
from decimal import Decimal
from pathlib import Path

import quorate
from quorate.objects import shipped
from store import SoldOut, Stock, Till, Visits

BASE = int(os.environ.get("BASE", 7000))
IDS = (1, 2, 3)
SERVERS = ",".join(f"127.0.0.1:{BASE + number}" for number in IDS)
CLUSTER = ",".join(f"{number}=127.0.0.1:{BASE + 10 + number}" for number in IDS)
OBJECTS = (
    "store.py:Stock,Till,Visits,"
    "quorate.objects.shipped:Queue,KeyValue,Counter,Semaphore,PriorityLock,RateLimiter"
)
HOUR_MS = 3_600_000
# No hang-up timeout: a parked call must outlive a slow reconnection.
PATIENT = {"session_timeout_ms": 40_000, "request_timeout_ms": 90_000, "hangup_timeout_ms": 0}
SECOND_VERSION = """

@quorate.upgrades(StockV1)
@dataclass
class Stock(StockV1):
    prices: dict[str, int] = field(default_factory=dict)

    @classmethod
    def upgrade(cls, old: StockV1) -> "Stock":
        return cls(old.left, prices=dict.fromkeys(old.left, 100))

    @quorate.query
    def value(self) -> int:
        return sum(count * self.prices[item] for item, count in self.left.items())
"""
nodes = {}


class SharedStock(Stock, quorate.Shared): ...


def start(number):
    command = ["quorate", "serve", "--id", str(number), "--data", f"data-{number}"]
    command += ["--listen", f"127.0.0.1:{BASE + number}", "--cluster", CLUSTER]
    command += ["--peer-listen", f"127.0.0.1:{BASE + 10 + number}"]
    command += ["--admin-listen", f"127.0.0.1:{BASE + 20 + number}"]
    nodes[number] = subprocess.Popen([*command, "--objects", OBJECTS, "--log-level", "warning"])


def page(number, path):
    connection = http.client.HTTPConnection("127.0.0.1", BASE + 20 + number, timeout=30)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.read() if answer.status == 200 else None
    except OSError:
        return None
    finally:
        connection.close()


def until(condition):
    while not (found := condition()):
        assert all(node.poll() is None for node in nodes.values()), "a node has stopped"
        time.sleep(0.05)
    return found


def until_ready():
    until(lambda: all(page(number, "/ready") is not None for number in IDS))


def leader():
    for number in IDS:
        if json.loads(page(number, "/status") or "{}").get("role") == "leader":
            return number
    return None


def raised(kind, call, *arguments):
    try:
        call(*arguments)
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__} for {arguments}")


def own_classes(client):
    stock = client.object("/shop/stock", Stock)
    assert stock.total() == 0 and client.exists("/shop/stock") is None
    stock.put("apple", 3)
    assert stock.take("apple") == 2
    assert raised(SoldOut, stock.take, "pear").args == ("pear",)
    raised(ZeroDivisionError, stock.divide, "apple", 0)
    raised(quorate.UsageError, stock.put, "apple", "many")
    raised(quorate.CallFailed, client.object("/shop/stock", Visits).increment)
    assert stock.total() == 2
    assert [client.object("/shop/visits", Visits).increment() for _ in range(2)] == [1, 2]
    till = client.object("/shop/till", Till)
    sales = [till.sell("apple", Decimal("0.35")) for _ in range(20)]
    assert {sale.price for sale in sales} == {Decimal("0.35")}
    assert len({sale.lot for sale in sales}) > 1
    return sales


def shipped_classes(client):
    mail = client.object("/shop/mail", shipped.Queue)
    mail.put(b"welcome", attempts=2)
    first = mail.take(lease_ms=HOUR_MS)
    mail.retry(first.receipt)
    again = mail.take(lease_ms=HOUR_MS)
    assert (again.data, first.attempt, again.attempt) == (b"welcome", 1, 2)
    raised(shipped.LeaseLost, mail.ack, first.receipt)
    mail.ack(again.receipt)
    assert (mail.size(), mail.dead()) == (0, None)

    prices = client.object("/shop/prices", shipped.KeyValue)
    revision = prices.compare_and_set("apple", b"35", 0)
    raised(shipped.Conflict, prices.compare_and_set, "apple", b"36", 0)
    item = prices.get("apple")
    assert (item.value, item.revision, prices.keys(prefix="a")) == (b"35", revision, ["apple"])
    assert prices.delete("apple") and prices.get("apple") is None

    counter = client.object("/shop/customers", shipped.Counter)
    assert (counter.add(), counter.add(4), counter.reset(), counter.get()) == (1, 5, 5, 0)

    doors = client.object("/shop/doors", shipped.Semaphore)
    permit = doors.acquire(lease_ms=HOUR_MS)
    assert doors.try_acquire() is None
    doors.release(permit)
    assert doors.available() == 1
    raised(shipped.OutOfRange, doors.resize, -1)

    desk = client.object("/shop/desk", shipped.PriorityLock)
    holder, low, high = (desk.request(priority, lease_ms=HOUR_MS) for priority in (0, 1, 2))
    fence = desk.acquire(holder)
    assert desk.queue() == [holder, high, low]
    desk.release(holder)
    assert desk.acquire(high) > fence

    limiter = client.object("/shop/limiter", shipped.RateLimiter)
    limiter.configure(2, per_ms=HOUR_MS)
    assert [limiter.try_acquire("ann") for _ in range(3)] == [True, True, False]
    assert limiter.wait_ms("ann") > 0 == limiter.wait_ms("bob")


async def a_parked_call_outlives_the_leader():
    async with quorate.connect(SERVERS, **PATIENT) as client:
        stock = client.object("/shop/stock", SharedStock)
        waiting = asyncio.create_task(stock.take("apple", count=10))
        while not await client.children("/shop/stock"):
            await asyncio.sleep(0.01)
        number = await asyncio.to_thread(until, leader)
        nodes[number].kill()
        for _ in range(9):
            await stock.put("apple")
        assert await waiting == 0
        assert await client.object("/shop/stock", Stock).call(Stock.total) == 1
        return number


def upgrade(client, killed):
    """The steps of the manual: rename the class, add the new one, restart one node at a time."""
    source = Path("store.py")
    source.write_text(source.read_text().replace("class Stock:", "class StockV1:") + SECOND_VERSION)
    for number in sorted(IDS, key=lambda number: number != killed):
        nodes[number].terminate()
        assert nodes[number].wait() == 0 or number == killed
        start(number)
        until_ready()
    command = ["quorate", "shell", "--servers", SERVERS, "call", "/shop/stock", "value"]
    until(lambda: subprocess.run(command, capture_output=True).returncode == 0)
    client.object("/shop/stock", Stock).put("apple", 2)  # a client of the first version
    assert subprocess.check_output(command).strip() == b"300"


def main():
    for number in IDS:
        start(number)
    until_ready()
    with quorate.connect_sync(SERVERS, **PATIENT) as client:
        sales = own_classes(client)
        shipped_classes(client)
        upgrade(client, asyncio.run(a_parked_call_outlives_the_leader()))
    for server in SERVERS.split(","):
        with quorate.connect_sync(server, **PATIENT) as client:
            client.sync("/shop")
            assert client.object("/shop/till", Till, reads="local").all() == sales
    print("nothing was lost, and nothing was sold twice")


try:
    main()
finally:
    for node in nodes.values():
        node.kill()
        node.wait()
