"""The same four calls in each Python client library, for `programs`.

A function here connects to one node of ``secured.py``, logs in, and yields ``Calls``. Libraries
keep their default settings, except that redis-py's waiters poll more often. Every write to Redis
but the release of a lock is followed by ``WAIT 1``. A library is imported only where it is used.
"""

# ruff: noqa: PLC0415
import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from credentials import USER, Credentials

Target = tuple[str, int, Credentials]
"""A host, a port, and what a client needs there."""

LOCK, COUNTER = "/app/lock", "/app/counter"
PATIENCE_SECONDS = 60
LEASE_SECONDS = 3_600
"""Longer than a run: aetcd never revokes the lease of a lock, and expiry would load etcd later."""
POLL_SECONDS = 0.001
"""With its default of 0.1, one of redis-py's processes keeps the lock while the others sleep."""
SCRIPT = "return redis.call('INCR', KEYS[1])"
SCRIPT_SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()
WAIT = ("WAIT", 1, PATIENCE_SECONDS * 1000)


class Calls(NamedTuple):
    """What a library can do; for asyncio, the results are awaited."""

    get: Callable[[str], Any] | None = None
    """Returns the value."""
    set: Callable[[str, bytes], Any] | None = None
    lock: Callable[[], Any] | None = None
    """Returns a context manager."""
    command: Callable[[], Any] | None = None
    """Adds one to a counter on the server, and returns its value."""
    begin_set: Callable[[str, bytes], Any] | None = None
    """Without asyncio: returns at once, with a result that has a blocking ``get``."""


def to_quorate(connect: Callable[..., Any], host: str, port: int, login: Credentials) -> Any:
    from quorate import Sasl

    tls = login.context() if login.ca else None
    return connect(f"{host}:{port}", tls=tls, auth=Sasl(USER, login.password))


@contextmanager
def quorate_blocking(*target: *Target) -> Iterator[Calls]:
    from quorate import CREATOR_ACL, connect_sync
    from quorate.objects.shipped import Counter

    with to_quorate(connect_sync, *target) as client:
        add = client.object(COUNTER, Counter, acl=CREATOR_ACL).add
        lock = partial(client.lock, LOCK, acl=CREATOR_ACL)
        yield Calls(lambda key: client.get(key).data, client.set, lock, add)


@asynccontextmanager
async def quorate_asyncio(*target: *Target) -> AsyncIterator[Calls]:
    from quorate import CREATOR_ACL, connect
    from quorate.objects.shipped import SharedCounter

    async def get(key: str) -> bytes:
        return (await client.get(key)).data

    async with to_quorate(connect, *target) as client:
        add = client.object(COUNTER, SharedCounter, acl=CREATOR_ACL).add
        yield Calls(get, client.set, partial(client.lock, LOCK, acl=CREATOR_ACL), add)


@contextmanager
def to_zookeeper(host: str, port: int, login: Credentials) -> Iterator[Any]:
    from kazoo.client import KazooClient
    from kazoo.security import make_acl

    client = KazooClient(
        f"{host}:{port}",
        use_ssl=True,
        ca=login.ca,
        certfile=login.cert,
        keyfile=login.key,
        sasl_options={"mechanism": "DIGEST-MD5", "username": USER, "password": login.password},
        default_acl=[make_acl("sasl", USER, all=True)],
    )
    client.start(PATIENCE_SECONDS)
    try:
        client.exists("/")  # ``start`` returns before the login
        yield client
    finally:
        client.stop()
        client.close()


@contextmanager
def kazoo(*target: *Target) -> Iterator[Calls]:
    with to_zookeeper(*target) as client:
        lock = client.Lock(LOCK)  # a new one would ask for its parent again
        yield Calls(
            lambda key: client.get(key)[0], client.set, lambda: lock, begin_set=client.set_async
        )


def to_etcd(host: str, port: int, login: Credentials) -> Any:
    """The library has no setting for TLS, so this replaces the function that makes its channel."""
    import aetcd
    import grpc

    files = (Path(file).read_bytes() for file in (login.ca, login.key, login.cert))
    tls = grpc.ssl_channel_credentials(*files)
    aetcd.rpc.insecure_channel = partial(grpc.aio.secure_channel, credentials=tls)
    return aetcd.Client(host, port, USER, login.password, options={"grpc.enable_http_proxy": 0})


@asynccontextmanager
async def aetcd(*target: *Target) -> AsyncIterator[Calls]:
    @asynccontextmanager
    async def lock() -> AsyncIterator[None]:
        """Its own ``async with`` enters the block without the lock after ten seconds."""
        made = client.lock(LOCK.encode(), ttl=LEASE_SECONDS)
        assert await made.acquire(timeout=PATIENCE_SECONDS)
        yield
        assert await made.release()

    async def get(key: str) -> bytes:
        return (await client.get(key.encode(), serializable=True)).value

    async with to_etcd(*target) as client:
        yield Calls(get, lambda key, value: client.put(key.encode(), value), lock)


def replicated(answers: list[Any]) -> Any:
    """Check the answer to WAIT, and return the one before it."""
    answer, replicas = answers
    assert replicas >= 1, "no replica has the write"
    return answer


def with_wait(client: Any, *command: Any) -> Any:
    """Send a command and WAIT in one pipeline of redis-py."""
    pipeline = client.pipeline(transaction=False)
    return pipeline.execute_command(*command).execute_command(*WAIT).execute()


def to_redis(connect: Callable[..., Any], host: str, port: int, login: Credentials) -> Any:
    files = {"ssl_ca_certs": login.ca, "ssl_certfile": login.cert, "ssl_keyfile": login.key}
    return connect(host=host, port=port, username=USER, password=login.password, ssl=True, **files)


@contextmanager
def redis_blocking(*target: *Target) -> Iterator[Calls]:
    import redis

    @contextmanager
    def lock() -> Iterator[None]:
        with client.lock(LOCK, timeout=LEASE_SECONDS, sleep=POLL_SECONDS):
            assert client.execute_command(*WAIT)
            yield

    with to_redis(redis.Redis, *target) as client:
        client.script_load(SCRIPT)
        yield Calls(
            client.get,
            lambda key, value: replicated(with_wait(client, "SET", key, value)),
            lock,
            lambda: replicated(with_wait(client, "EVALSHA", SCRIPT_SHA, 1, COUNTER)),
        )


@asynccontextmanager
async def redis_asyncio(*target: *Target) -> AsyncIterator[Calls]:
    """Its pool gives each task a connection; WAIT blocks one."""
    import redis.asyncio

    @asynccontextmanager
    async def lock() -> AsyncIterator[None]:
        async with client.lock(LOCK, timeout=LEASE_SECONDS, sleep=POLL_SECONDS):
            assert await client.execute_command(*WAIT)
            yield

    async def write(*command: Any) -> Any:
        return replicated(await with_wait(client, *command))

    async with to_redis(redis.asyncio.Redis, *target) as client:
        await client.script_load(SCRIPT)
        yield Calls(
            client.get,
            lambda key, value: write("SET", key, value),
            lock,
            lambda: write("EVALSHA", SCRIPT_SHA, 1, COUNTER),
        )


@asynccontextmanager
async def redis_streams(host: str, port: int, login: Credentials) -> AsyncIterator[Calls]:
    """The script without a library: fixed bytes on an asyncio stream for each task."""
    request = f"EVALSHA {SCRIPT_SHA} 1 {COUNTER}\r\n{' '.join(map(str, WAIT))}\r\n".encode()
    idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
    tls = login.context()

    async def connect() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection(host, port, ssl=tls)
        stack.callback(writer.transport.abort)
        writer.write(f'AUTH {USER} {login.password}\r\nSCRIPT LOAD "{SCRIPT}"\r\n'.encode())
        await reader.readuntil(f"{SCRIPT_SHA}\r\n".encode())
        return reader, writer

    async def command() -> int:
        reader, writer = connection = idle.pop() if idle else await connect()
        writer.write(request)
        answers = [int((await reader.readline())[1:]), int((await reader.readline())[1:])]
        idle.append(connection)
        return replicated(answers)

    async with AsyncExitStack() as stack:
        yield Calls(command=command)


class Library(NamedTuple):
    """A client library, and how it connects; None where it has no such interface."""

    system: str
    distribution: str
    blocking: Callable[..., Any] | None
    asyncio: Callable[..., Any] | None


LIBRARIES = {
    "quorate": Library("quorate", "", quorate_blocking, quorate_asyncio),
    "quorate, 2 groups": Library("quorate", "", quorate_blocking, None),
    "quorate, no TLS": Library("quorate", "", quorate_blocking, quorate_asyncio),
    "redis-py": Library("redis", "redis", redis_blocking, redis_asyncio),
    "Redis, no library": Library("redis", "", None, redis_streams),
    "kazoo": Library("zookeeper", "kazoo", kazoo, None),
    "aetcd": Library("etcd", "aetcd", None, aetcd),
}
