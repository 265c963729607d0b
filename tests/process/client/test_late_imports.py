"""A child that is forked while another thread makes one of quorate's imports does not hang."""

import signal

import pytest

from process.client.test_client_in_programs import run

pytestmark = pytest.mark.process

USES = {
    "quorate/client/driver.py": "quorate.connect",
    "msgspec/__init__.py": "client().follow('/setting', int, default=0)",
    "cronsim/cronsim.py": "client().job('/job', print, cron='0 9 * * *')",
    "client/config/srv.py": "quorate.connect_sync('quorate+srv://unused.invalid?dns=127.0.0.1:1')",
    "client/actors/handles.py": "quorate.ActorHandle",
}


@pytest.mark.sampled
@pytest.mark.short
@pytest.mark.parametrize("module", USES)
def test_a_fork_waits_for_the_import(server, module):
    """Although the import needs the lock of ``logging``, whose hook was registered later."""
    assert fork_during_import(server, module) == ["0"]


def test_the_child_of_a_fork_that_does_not_wait_hangs(server):
    """The mutant of the rule: only the alarm ends that child."""
    mutant = "quorate.late_imports._WAIT_SECONDS = 0"
    status = fork_during_import(
        server, "cronsim/cronsim.py", mutant, import_seconds=5, alarm_seconds=1
    )
    assert status == [str(signal.SIGALRM.value)]


def fork_during_import(server, module, mutant="", import_seconds=0.3, alarm_seconds=15):
    program = f"""
        import logging, threading, quorate.late_imports
        {mutant}
        is_importing = threading.Event()
        def client():
            return quorate.connect_sync(HOSTS, lazy=True)
        def linger(event, arguments):
            if event == "exec" and getattr(arguments[0], "co_filename", "").endswith({module!r}):
                is_importing.set()
                time.sleep({import_seconds})
                logging.getLogger("imported")
        def use():
            {USES[module]}
        import concurrent.futures.thread
        sys.addaudithook(linger)
        threading.Thread(target=use).start()
        assert is_importing.wait(60)
        if os.fork():
            print(os.wait()[1])
        else:
            signal.alarm({alarm_seconds})
            use()
            os._exit(0)
    """
    return run(server, program)


# Reports each module that Python looks for while no ``late_import`` is open in that thread.
WITNESS = """
    import asyncio, threading
    from dataclasses import dataclass
    from quorate import late_imports, merging
    class Witness:
        def find_spec(self, name, *_):
            if not any(each.thread == threading.get_ident() for each in set(late_imports._IMPORTS)):
                print(name)
    sys.meta_path.insert(0, Witness())
    with late_imports.late_import():
        from quorate.objects.shipped import Counter
    BY_NAME = HOSTS.replace("127.0.0.1", "localhost")
"""

FEATURES = """
    @dataclass
    class Usage:
        total: merging.Count
    @dataclass
    class Account:
        balance: int = 0
        @quorate.command
        async def deposit(self, amount: int) -> int:
            self.balance += amount
            return self.balance
    async def main():
        async with quorate.connect(BY_NAME) as client, client.lock("/lock") as hold:
            await asyncio.to_thread(int)
            async with client.transaction(under=hold) as change:
                change.create("/setting", bytes.fromhex("fffe3700"))
            await client.cache("/setting").get()
            async with client.job("/job", print, cron="0 9 1 1 *", zone="Europe/Berlin"):
                pass
            async with client.merging("/usage", Usage) as usage:
                usage.state.total.add()
            async with client.snapshot() as snapshot:
                await snapshot.children("/")
            client.object("/counter", Counter)
            async with quorate.worker(client, [Account]):
                await client.actor("ann", Account).deposit(1)
    asyncio.run(main())
    with quorate.connect_sync(BY_NAME) as client, client.lock("/lock"):
        assert client.follow("/setting", int, default=0).get() == 7
        client.merging("/usage", Usage).state.total.add()
        client.merging("/usage", Usage).flush()
    quorate.connect_sync("quorate+srv://unused.invalid?dns=127.0.0.1:1")  # is never opened
    import dns.rdata
    for kind in "SRV A AAAA SOA NS CNAME OPT".split():
        dns.rdata.get_rdata_class(dns.rdataclass.IN, dns.rdatatype.from_text(kind))
"""


def test_libraries_import_nothing_behind_quorates_back(server):
    """Codecs, asyncio's executor, msgspec, zoneinfo and dns import modules at their first use."""
    assert run(server, WITNESS + FEATURES) == []
