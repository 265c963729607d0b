"""Once a ``with`` statement is over, what it held passes on, whenever a signal handler raises."""

import pytest

from process.client.test_blocking_lane import alarm, points
from process.client.test_client_in_programs import run

pytestmark = pytest.mark.process

# The handler runs at the first instruction after ``fuse`` was dropped, which is that of the exit.
PROGRAM = """
    import _thread, asyncio, dataclasses, functools
    @dataclasses.dataclass
    class Usage:
        total: quorate.merging.Count
    class Fuse:
        __del__ = staticmethod(functools.partial(_thread.interrupt_main, signal.SIGUSR1))
    class TimeLimit(Exception): ...
    def interrupt(*_):
        raise TimeLimit
    signal.signal(signal.SIGUSR1, interrupt)
    kept = []
    async def main():
        async with quorate.connect(HOSTS, session_timeout_ms=6_000) as client:
            async def is_empty(path):
                while await client.exists(path) and {*await client.children(path)} - {"__job__"}:
                    await asyncio.sleep(0.01)
                return True
            managers = {
                "/lock": client.lock("/lock"),
                "/reader": client.lock("/reader", shared=True),
                "/permit": client.semaphore("/permit", permits=2),
                "/free": client.lock("/free").if_free(),
                "/member": client.members("/member").join(),
                "/job": client.job("/job", print, cron="0 9 1 1 *"),
                "/usage": client.merging("/usage", Usage),
            }
            for path, manager in managers.items():
                for _ in range(2):  # the same object can be entered again at once
                    try:
                        async with manager as held:
                            assert held
                            fuse = Fuse()
                            del fuse
                    except TimeLimit as error:
                        kept.append(error)
                print(await is_empty(path))
            try:
                async with quorate.connect(HOSTS, session_timeout_ms=6_000) as other:
                    await other.create("/own/a", ephemeral=True, make_parents=True)
                    fuse = Fuse()
                    del fuse
            except TimeLimit as error:
                kept.append(error)
            print(await is_empty("/own"), len(kept))
            await other.close()
    asyncio.run(main())
"""


def blocking(program):
    for old, new in [
        *(("async ", ""), ("await ", ""), ("asyncio.sleep", "time.sleep")),
        *(("connect(", "connect_sync("), ("asyncio.run(main())", "main()")),
    ]:
        program = program.replace(old, new)
    return program


@pytest.mark.parametrize(
    "program",
    [pytest.param(blocking(PROGRAM), marks=pytest.mark.short), PROGRAM],
    ids=["blocking", "asyncio"],
)
def test_a_handler_that_raises_before_the_exit_leaves_nothing(server, program):
    """No lock, permit, member, job, replica or session, although the exceptions are kept."""
    assert run(server, program) == ["True"] * 8 + ["15"]


# Unlike a signal, the tracer also strikes in a generator that is being dropped.
@pytest.mark.filterwarnings("ignore:Exception ignored.*generator object")
def test_a_handler_may_raise_at_every_point_of_a_statement(client):
    """The next statement gets the lock, and is not refused as nested."""
    lock = client.lock("/every", timeout_ms=10_000)
    decorated = lock(lambda: None)
    for _ in points(client, decorated, alarm):
        with lock as hold:
            assert hold.is_sure
    assert client.children("/every") == []
