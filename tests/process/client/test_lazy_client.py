"""A blocking client that opens at its first use, among threads, outages, forks and gevent."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from importlib.util import find_spec

import pytest

import quorate
from process.client.test_client_in_programs import run

pytestmark = pytest.mark.process

GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
needs_gevent = pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed")


def test_it_opens_once_at_first_use_and_stays_closed(server):
    """Making recipes is no use; threads that come together share one session and one thread."""
    before = set(threading.enumerate())
    client, unused = (quorate.connect_sync(server.hosts) for _ in range(2))
    client.lock("/once")(print)
    client.follow("/once").close()
    assert (client.session.id, set(threading.enumerate()) - before) == (0, set())
    together = threading.Barrier(8)

    def use(number):
        together.wait()
        return client.create(f"/once-{number}", ephemeral=True).stat.ephemeral_owner

    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(use, range(8))) == {client.session.id}
    assert len(set(threading.enumerate()) - before) == 1
    for each in (client, unused):
        each.close()
        with pytest.raises(quorate.ClientClosed):
            each.get("/")
        with pytest.raises(quorate.ClientClosed):
            each.lock("/once").acquire()
        assert each.state is quorate.State.CLOSED
    assert set(threading.enumerate()) <= before


def test_first_calls_in_an_outage_fail_as_later_ones_do(server):
    """Each keeps its own timeout, and the client works when the node is back."""
    patient = quorate.connect_sync(server.hosts, request_timeout_ms=3_600_000)
    hasty = quorate.connect_sync(server.hosts, lazy=True, request_timeout_ms=100)
    with closing(patient), closing(hasty):
        with server.pause():
            with pytest.raises(quorate.TimedOutUnreachable):
                patient.lock("/outage", timeout_ms=20).acquire()
            with pytest.raises(quorate.TimedOutBefore):
                patient.create("/never", timeout_ms=20)
            with pytest.raises(quorate.Unreachable):
                hasty.open()
            with pytest.raises(quorate.Unreachable):
                hasty.get("/")
        assert patient.exists("/never") is None
        assert quorate.State.CONNECTED in hasty.states()


@pytest.mark.parametrize(
    "patch",
    ["", pytest.param(GEVENT, marks=needs_gevent)],
    ids=["threads", "gevent"],
)
def test_a_forked_child_has_its_own_session_and_leaves_the_parents_alone(server, patch):
    """It leaves the block that it inherited, closes its client, and exits in the usual way."""
    program = f"""
        {patch}
        client = quorate.connect_sync(HOSTS + "/fork{len(patch)}", lazy={bool(patch)})
        {"client.open()" if patch else ""}
        client.ensure("/")
        lock, counter, states = client.lock("/lock"), client.counter("/n"), client.states()
        events, unopened = client.watch("/n").open(), client.watch("/n")
        add = client.lock("/other")(counter.add)
        parent = client.session.id
        while client.state is not next(states):
            pass
        with lock as hold:
            if child := os.fork():
                assert os.waitpid(child, 0)[1] == 0
                print(hold.is_sure, client.exists(hold.path) is not None, add())
                print(next(events).kind.value, client.session.id == parent)
                try:
                    print(states.next(timeout_ms=0))
                except quorate.TimedOut:
                    pass
            else:
                with unopened:
                    print(hold.is_sure, add(), next(unopened).kind.value)
                print(client.session.id == parent, lock.try_acquire())
                try:
                    with client.lock("/lock", timeout_ms=0):
                        pass
                except quorate.LockBusy:
                    print("busy")
                for use in (events.next, states.next, lambda: hold.on_lost(print)):
                    try:
                        use()
                    except quorate.UsageError as error:
                        print("fork" in str(error))
                events.close()
                hold.release()
                time.sleep(0.3)
    """
    in_child = ["False", "1", "created", "False", "None", "busy", "True", "True", "True"]
    assert run(server, program) == [*in_child, "True", "True", "2", "created", "True"]


def test_a_child_that_was_forked_in_a_block_waits_for_that_lock(server):
    """It is not the holder, so its own block is no nesting."""
    program = """
        import multiprocessing
        client = quorate.connect_sync(HOSTS)
        lock = client.lock("/nested")
        work = multiprocessing.get_context("fork").Process(target=lock(print), args=["child"])
        with lock:
            work.start()
            while len(lock.contenders()) < 2 and work.is_alive():
                time.sleep(0.01)
            print("parent", flush=True)
        work.join()
    """
    assert run(server, program) == ["parent", "child"]


def test_jobs_and_handles_from_before_the_fork_work_in_the_child(server):
    """Closing them there leaves the parent's part in the job alone."""
    program = """
        from quorate.objects import shipped
        client = quorate.connect_sync(HOSTS)
        counter, runners = client.object("/object", shipped.Counter), set()
        job = client.job("/job", lambda run: runners.add(os.getpid()), every_ms=50, missed="all")
        def wait_for_a_run():
            while os.getpid() not in runners:
                time.sleep(0.01)
        print(counter.add(), flush=True)
        with job:
            wait_for_a_run()
            if not (child := os.fork()):
                job.close()
                print(len(client.lock("/job").contenders()), counter.add(), flush=True)
                with job:
                    wait_for_a_run()
                client.close()
                os._exit(0)
            counter.wait_for(2)
        print(os.waitpid(child, 0)[1])
    """
    assert run(server, program) == ["1", "1", "2", "0"]


def test_a_fork_may_come_while_another_thread_opens(server):
    """Also before any use, and after closing, which the child inherits."""
    program = """
        import threading
        def in_child(client):
            if not (child := os.fork()):
                try:
                    client.get("/")
                except quorate.ClientClosed:
                    os._exit(7)
                os._exit(0)
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        for step in range(10):
            client = quorate.connect_sync(HOSTS)
            opener = threading.Thread(target=client.get, args=["/"])
            print(in_child(client))
            opener.start()
            time.sleep(step / 3000)
            print(in_child(client))
            opener.join()
            client.close()
        print(in_child(client))
    """
    assert run(server, program) == ["0"] * 20 + ["7"]


@needs_gevent
def test_gevent_may_patch_after_the_fork(server):
    """As gunicorn's gevent workers do with --preload."""
    program = f"""
        client = quorate.connect_sync(HOSTS)
        add = client.lock("/late-lock")(client.counter("/late").add)
        add()
        if not (child := os.fork()):
            import warnings; warnings.simplefilter("ignore")  # ssl is imported already
            {GEVENT}
            gevent.joinall([gevent.spawn(add) for _ in range(5)], raise_error=True)
            os._exit(0)
        os.waitpid(child, 0)
        print(add())
    """
    assert run(server, program) == ["7"]


def test_the_exit_of_the_interpreter_ends_the_session(server):
    """After the program's own exit handlers, and without waiting for any timeout."""
    program = """
        import atexit
        client = quorate.connect_sync(
            HOSTS, session_timeout_ms=60_000, hangup_timeout_ms=0
        )
        atexit.register(lambda: print(client.counter("/exits").add()))
        client.lock("/exit").acquire()
    """
    assert run(server, program) == ["1"]
    with quorate.connect_sync(server.hosts) as client:
        assert client.lock("/exit").contenders() == []


def test_wrong_credentials_fail_the_first_call_and_all_later_ones(server):
    """No request is sent without them."""
    client = quorate.connect_sync(server.hosts, auth=quorate.Sasl("ann", "wrong"))
    with closing(client):
        for _ in range(2):
            with pytest.raises(quorate.AuthFailed):
                client.create("/anonymous")


def test_a_forked_child_does_not_get_the_identities_of_authenticate(server):
    """A reopened client keeps them, but a child may be meant to have fewer rights."""
    program = """
        import multiprocessing
        client = quorate.connect_sync(HOSTS)
        client.authenticate("digest", "admin:secret")
        show = lambda: print(("digest", "admin") in client.whoami(), flush=True)
        work = multiprocessing.get_context("fork").Process(target=show)
        work.start()
        work.join()
        show()
    """
    assert run(server, program) == ["False", "True"]


def test_nor_does_the_child_of_an_asyncio_client(server):
    """The parent has closed the client before the fork."""
    program = """
        import asyncio, multiprocessing
        client = quorate.connect(HOSTS)

        async def show(*identity):
            async with client:
                if identity:
                    await client.authenticate(*identity)
                print(("digest", "admin") in await client.whoami(), flush=True)

        asyncio.run(show("digest", "admin:secret"))
        work = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(show()))
        work.start()
        work.join()
        asyncio.run(show())
    """
    assert run(server, program) == ["True", "False", "True"]
