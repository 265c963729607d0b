"""What tests of caches in virtual time share."""

import asyncio

from support.virtual_time import until

NO_COPY = "no copy"


def now():
    """The virtual time, in seconds."""
    return asyncio.get_running_loop().time()


def served(cache):
    """The data that a cache would return from memory now; None for a missing znode."""
    copy = cache._caching.core and cache._caching.core.copy
    if not copy or not copy.is_valid(cache._engine.now_ms()):
        return NO_COPY
    return copy.znode and copy.znode.data


async def filled(cache):
    """Read until the cache has a copy."""

    async def read():
        await cache.get()
        return served(cache) != NO_COPY

    await until(read)
    return cache


async def seconds_of(call):
    """Await a call, and return how long it took."""
    began = now()
    await call
    return now() - began
