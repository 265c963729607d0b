"""Makes a test for each configuration and client from one scenario (tests/process/conftest.py).

For the blocking client, the scenario's module is translated as the client itself is.
"""

import ast
import asyncio
import inspect
import threading
import time
from concurrent.futures import Future
from contextlib import AsyncExitStack, ExitStack
from functools import cache, wraps
from pathlib import Path

import pytest
import sync_twin
from _pytest.assertion.rewrite import rewrite_asserts

import quorate
from support.behaviour_site import Site
from support.configurations import EVERYWHERE, Plain
from support.harness import PATIENCE
from support.services import needs_zookeeper

CLIENTS = ("asyncio", "blocking")


def behaviour(*also, short="", only="", under=EVERYWHERE):
    """Turn ``async def scenario(site, ann, bob, ...)`` into tests; further arguments are fixtures.

    Args:
        *also: further configurations, such as "zookeeper".
        short: the case that the short tier runs, such as "moved-blocking".
        only: one of ``CLIENTS``, for what the other lacks, such as cancellation.
        under: the configurations, for a test outside the suite.
    """
    assert not any(map(callable, also)), "write @behaviour() with parentheses"

    def decorate(scenario):
        first = next(iter(inspect.signature(scenario).parameters), "")
        assert first == "site", f"the first argument of {scenario.__name__} must be site"

        async def with_asyncio(cluster, fixtures):
            async with asyncio.timeout(2 * PATIENCE), AsyncExitStack() as stack:
                await Site(cluster, Tasks(stack)).play(scenario, fixtures)

        def run(cluster, kind, fixtures):
            if kind == "asyncio":
                # The checks of the debug mode are slow, and the same under every configuration.
                asyncio.run(with_asyncio(cluster, fixtures), debug=type(cluster) is Plain)
            else:
                with ExitStack() as stack:
                    _twin(Site)(cluster, Threads(stack)).play(_twin(scenario), fixtures)

        return as_tests(scenario, run, [*under, *also], short, only)

    return decorate


def as_tests(scenario, run, configurations, short="", only=""):
    """A parametrized test that calls ``run(cluster, kind of client, fixtures)``."""

    @wraps(scenario)
    def test(clusters, configuration, kind, **fixtures):
        # Groups are tested with and without an access policy, at the cost of one configuration.
        is_team = (configuration, kind, only) == ("moved", "blocking", "")
        run(clusters["moved_team" if is_team else configuration], kind, fixtures)

    cases = {}
    for name in configurations:
        for kind in [only] if only else CLIENTS:
            marks = [needs_zookeeper] if name == "zookeeper" else []
            marks += [pytest.mark.short] if short == f"{name}-{kind}" else []
            cases[f"{name}-{kind}"] = pytest.param(name, kind, marks=marks)
    assert short in ("", *cases)
    assert only in ("", *CLIENTS)
    _, *wanted = inspect.signature(scenario).parameters
    names = ["clusters", "configuration", "kind", *(n for n in wanted if n not in ("ann", "bob"))]
    test.__signature__ = inspect.Signature(
        [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY) for name in names]
    )
    parametrize = pytest.mark.parametrize(("configuration", "kind"), list(cases.values()))
    return pytest.mark.process(parametrize(test))


def _twin(original):
    names = _translated(inspect.getfile(original), original.__module__)
    return inspect.unwrap(names[original.__name__])


@cache
def _translated(file, module):
    source = sync_twin.translate(Path(file).read_text(encoding="utf-8"))
    tree, names = ast.parse(source), {"__name__": module, "anext": next}
    rewrite_asserts(tree, source.encode())
    exec(compile(tree, file, "exec", dont_inherit=True), names)
    names["asyncio"] = _NoAsyncio()
    return names


class _NoAsyncio:
    """Without ``await``, the calls of asyncio would silently do nothing."""

    def __getattr__(self, name):
        raise AttributeError(
            f"a blocking test has no asyncio.{name}: see support/behaviour_site.py"
        )


class Tasks:
    """How a site waits, and does things at once, with the asyncio client."""

    kind = "asyncio"
    sleep, in_thread = staticmethod(asyncio.sleep), staticmethod(asyncio.to_thread)

    def __init__(self, stack):
        self._stack = stack

    async def connect(self, hosts, is_late, **options):
        client = quorate.connect(hosts, wait=not is_late, **options)
        return await self._stack.enter_async_context(client)

    @staticmethod
    def start(call):
        return asyncio.ensure_future(call())

    @staticmethod
    async def result(value):
        return await value if inspect.isawaitable(value) else value


class Threads:
    """The same with the blocking client."""

    kind = "blocking"
    sleep = staticmethod(time.sleep)

    def __init__(self, stack):
        self._stack = stack

    def connect(self, hosts, is_late, **options):
        client = quorate.connect_sync(hosts, lazy=is_late, **options)
        self._stack.callback(client.close)
        return client if is_late else client.open()

    @staticmethod
    def in_thread(call, *arguments):
        return call(*arguments)

    @staticmethod
    def start(call):
        def run():
            try:
                future.set_result(call())
            except BaseException as error:  # ``result`` raises it
                future.set_exception(error)

        future = Future()
        future.set_running_or_notify_cancel()
        threading.Thread(target=run, daemon=True).start()  # a pool would wait for a test that hangs
        return future

    @staticmethod
    def result(value):
        return value.result(PATIENCE) if isinstance(value, Future) else value
