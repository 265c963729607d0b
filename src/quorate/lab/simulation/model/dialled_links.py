"""Simulated peer connections with addresses, dialling and identity checks.

The counterpart of ``node/peers/``: each node dials every other member, sends on its outgoing links
and reads on its incoming ones. Production code chooses the address and accepts or refuses the peer
(``cluster/addresses.py``, ``cluster/peer_checks.py``).

When a process dies, its kernel closes its connections. After a power loss, peers notice only by
timeout, or when the rebooted machine resets the connection.

Invariants:
    * a message arrives only over a link that was up when it was sent and still is
    * nothing here draws from the network's random stream
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from quorate.cluster.addresses import (
    BACKOFF_MS_MIN,
    Address,
    AddressBook,
    fingerprint,
    parse_address,
)
from quorate.cluster.link_table import UNACKNOWLEDGED_MS_MAX, LinkTable
from quorate.cluster.node_ids import MemberRows
from quorate.cluster.peer_checks import REFUSES, DialOutcome, PeerChecks, Refusal, verdict_on
from quorate.cluster.steps import Message
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Recovered
from quorate.lab.simulation.checks.identity import IdentityChecker
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.member_tasks import MemberTasks, Supervision
from quorate.lab.simulation.model.network import VirtualNetwork
from quorate.lab.simulation.model.peer_ports import CONNECT_US, Machine, PeerPorts
from quorate.lab.simulation.world import World
from quorate.protocol.peer import Hello
from quorate.replication.backlog import Silence
from quorate.replication.controls import LinkClosed, LinkOpened
from quorate.replication.incarnations import era_of
from quorate.replication.log_state import LEVEL_MAX
from quorate.replication.stored_incarnations import known_incarnations

PROBES_US = (5_000_000, 7_000_000, 9_000_000, 11_000_000)
"""Times of TCP keepalive probes on a silent connection; the last one closes it."""


class Listener(Protocol):
    """What listens on a machine: a running node, or one that is bootstrapping."""

    def greet(self, caller: Process, hello: Hello) -> tuple[Hello, Refusal | None]:
        """Answer a hello; the refusal is None if the caller is accepted."""


class Gone(Exception):
    """A process died while it was dealing with a hello: its disk failed."""


class DialledLinks:
    """All processes, their listeners and the links between them.

    Args:
        ports: where processes listen.
        machines: the host on each machine, including outsiders.
        checker: checks which nodes get linked.
        hints: whether a closed connection is noticed at once.

    Attributes:
        noticed_us: time by which every dead connection has been detected.
        supervision: what is outside the processes, for their membership tasks.
    """

    def __init__(
        self,
        world: World,
        network: VirtualNetwork,
        ports: PeerPorts,
        machines: dict[int, Host],
        checker: IdentityChecker,
        *,
        hints: bool,
    ) -> None:
        self.world = world
        self.checker = checker
        self.rng = world.rng("links")
        self.ports = ports
        self.listeners: dict[int, Any] = ports.listeners
        self.noticed_us = 0
        self.supervision: Supervision
        self._network = network
        self.machines = machines
        self._hints = hints
        self._processes: dict[int, Process] = {}
        self._lost: dict[int, list[Process]] = {}  # processes that lost power, by machine

    # ---- for the cluster -----------------------------------------------------------------------

    def send(self, sender: int, receiver: int, channel: int, payload: bytes) -> None:
        """Send a message to a node, if the link to it is up."""
        process = self._processes.get(sender)
        link = process.links.get(receiver) if process is not None else None
        if link is not None and link.far is not None:
            self._network.send(sender, link.far.host.number, channel, payload)

    def discard_backlog(self, sender: int, receiver: int, silence: Silence) -> None:
        """Reset the link to a node if much is queued on it."""
        process = self._processes.get(sender)
        link = process.links.get(receiver) if process is not None else None
        if link is not None and link.far is not None:
            self._network.discard_backlog(sender, link.far.host.number, silence)

    def deliver(self, sender: int, receiver: int, channel: int, payload: bytes) -> None:
        """A message arrives at a machine."""
        process = self._processes.get(receiver)
        if process is None:
            return
        for node, far in process.incoming.items():
            if far.host.number == sender:
                process.host.receive(node, channel, payload)
                return

    def started(self, host: Host) -> None:
        """A node runs: it dials all others."""
        for process in self._lost.pop(host.number, ()):
            for other in self._processes.values():  # their next message finds no connection
                self.world.after(self.rng.draw(50_000), partial(other.lose_link_to, process))
        if host.number in self._processes:  # already running: redial
            self._processes[host.number].table.start()
            return
        process = Process(self, host)
        self._processes[host.number] = self.listeners[host.number] = process
        process.table.start()
        process.tasks.start()

    def stopped(self, host: Host) -> None:
        """A node is down."""
        self.listeners.pop(host.number, None)
        process = self._processes.pop(host.number, None)
        if process is None:
            return
        process.is_gone = True
        if not host.has_power:
            self._lost.setdefault(host.number, []).append(process)
        for other in self._processes.values():
            if self._hints and host.has_power and self.ports.is_reachable(host, other.host):
                self.world.after(self.rng.draw(5_000), partial(self._notice, other, process))
                continue
            self.noticed_us = self.world.now_us + PROBES_US[-1]
            self.world.after(UNACKNOWLEDGED_MS_MAX * 1_000, partial(other.lose_link_to, process))
            for probe_us in PROBES_US:
                probe = partial(self._probe, other, process, is_last=probe_us == PROBES_US[-1])
                self.world.after(probe_us, probe)

    def broken(self, sender: int, receiver: int) -> None:
        """A link was closed for damage or for its backlog: the sender notices, and dials again."""
        one, other = self._processes.get(sender), self._processes.get(receiver)
        if one is not None and other is not None:
            other.forget(one)
            one.lose_link_to(other)

    def reset(self, node: int, other: int) -> None:
        """Reset the connections between two nodes."""
        self._network.break_link(node, other)
        self.broken(other, node)

    def healed(self) -> None:
        """The network has healed: all processes redial soon."""
        for process in list(self._processes.values()):
            self.world.after(self.rng.draw(BACKOFF_MS_MIN * 1_000), process.table.start)

    # ---- for processes -------------------------------------------------------------------------

    def answer_us(self, caller: Host, address: str) -> int:
        """Time until a connection attempt is answered or times out."""
        machine = self._running_at(caller, address)
        return 200 + self.rng.draw(800) if machine and machine.has_power else CONNECT_US

    def _running_at(self, caller: Host, address: str) -> Machine | None:
        machine = self.ports.at(address)
        is_running = machine and not machine.paused and self.ports.is_reachable(caller, machine)
        return machine if is_running else None

    def listener_at(self, caller: Host, address: str) -> Listener | None:
        """The listener that the caller reaches at this address, or None."""
        machine = self._running_at(caller, address)
        return self.listeners.get(machine.number) if machine else None

    # ---- details -------------------------------------------------------------------------------

    def _notice(self, process: Process, gone: Process) -> None:
        """Close both connections to a dead process."""
        process.forget(gone)
        process.lose_link_to(gone)

    def _probe(self, process: Process, gone: Process, *, is_last: bool) -> None:
        if is_last or (gone.host.has_power and self.ports.is_reachable(process.host, gone.host)):
            process.forget(gone)


class Process:
    """The links of one process."""

    def __init__(self, exchange: DialledLinks, host: Host) -> None:
        self.exchange = exchange
        self.host = host
        self.is_gone = self.is_known_by_host = False
        self.incoming: dict[int, Process] = {}
        self._listed = dict(host.listed)
        configuration = host.configuration()
        self.hello = self._hello(configuration)
        recovered, era = host.recovered or Recovered(), era_of(self.hello.incarnation)
        incarnation_of = known_incarnations(host.core.incarnation_of, recovered.entries)
        rows = MemberRows(era, host.node_id, configuration, host.replica.removed_members)
        self.checks = PeerChecks(self.hello, self._check_directory, incarnation_of, rows.started)
        listed = {node: parse_address(address) for node, address in host.listed.items()}
        self.table = LinkTable(partial(Link, self), self.checks, listed, self.incoming)
        self.links = self.table.links
        host.recovered = None
        world, supervision = exchange.world, exchange.supervision
        self.tasks = MemberTasks(host, world, self.hello, self.table, rows, supervision)

    def _hello(self, configuration: Configuration) -> Hello:
        host = self.host
        identity = host.identity
        listed = self._listed.get(host.node_id, host.address)
        return Hello(
            cluster_id=identity.cluster_id.hex(),
            node_id=host.node_id,
            directory_id=identity.directory_id.hex(),
            incarnation=identity.incarnation,
            boot_nonce=self.exchange.rng.draw(1 << 60),
            address=host.address,
            engine=host.replica.engine.statistics().engine,
            more_addresses=(listed,) if listed != host.address else (),
            began_with=fingerprint(configuration.address(host.node_id) or ""),
            level=LEVEL_MAX,
        )

    # ---- handshake -------------------------------------------------------------------------------

    def greet(self, caller: Process, hello: Hello) -> tuple[Hello, Refusal | None]:
        """Answer the hello of a process that dialled this one."""
        refusal = self.table.check_hello(hello)
        if refusal is None:
            refusal = self.table.check_meant(hello)
            if refusal is None:
                self._admit(caller)
            if refusal is None or hello.node_id in self.links:
                self.table.dial_back(hello, is_known_by_host=False)
        return self.hello, refusal

    def serve(self, request: Message, then: Callable[[Message | None], None]) -> None:
        """Handle a request on the peer port."""
        if request.get("ask") == "entries":
            self.host.serve_entries(request, then)
        else:
            self.host.runner.start(self.tasks.members.answer_peer(request), then)

    def _check_directory(self, node: int, directory_id: bytes) -> None:
        if not self.host.check_peer(node, directory_id):
            raise Gone

    def _admit(self, caller: Process) -> None:
        node = caller.hello.node_id
        older = self.incoming.get(node)
        self.incoming[node] = caller
        if older is not None:
            older.lose_link_to(self)

    def forget(self, gone: Process) -> None:
        """Drop the incoming connection from this process."""
        node = gone.hello.node_id
        if self.incoming.get(node) is gone:
            del self.incoming[node]
            self.table.drop_guest(node)

    def lose_link_to(self, gone: Process) -> None:
        """Drop the outgoing connection to this process."""
        for link in list(self.links.values()):
            if link.far is gone:
                link.lost()

    def tell(self, event: LinkOpened | LinkClosed) -> None:
        """Tell the core about a link."""
        if not self.is_gone:
            self.host.control(event)


class Link:
    """The link that a process dials to one node.

    Attributes:
        far: the process at the other end, while the link is up.
    """

    def __init__(self, process: Process, node: int) -> None:
        self.node_id = node
        self.book = AddressBook()
        self.address = Address("", 0)
        self.hello: Hello | None = None
        self.is_established = False
        self.established_seconds = 0.0
        self.far: Process | None = None
        self._process = process
        self._exchange = process.exchange
        self._attempt = 0  # the current or scheduled attempt
        self._spent_ms = 0  # how long it takes
        self._is_dialling = self._is_closed = False

    def start(self) -> None:
        """Dial now, unless already dialling or connected."""
        self.book.reset_backoff()
        if self.far is None and not self._is_dialling:
            self._dial()

    def close(self) -> None:
        """Close the link and stop redialling."""
        self._is_closed = True
        if self.far is not None:
            self._hang_up()

    def lost(self) -> None:
        """The connection is gone: dial again after a while."""
        self._hang_up()
        self._dial_later()

    def _hang_up(self) -> None:
        far, self.far, self.is_established = self.far, None, False
        assert far is not None
        far.forget(self._process)
        self._process.tell(LinkClosed(self.node_id))

    def _dial(self) -> None:
        address = self.book.next
        if self._is_closed or self._process.is_gone or not address:
            return
        self.address, self._is_dialling = parse_address(address), True
        self._attempt += 1
        answer_us = self._exchange.answer_us(self._process.host, address)
        self._spent_ms = answer_us // 1_000
        self._exchange.world.after(answer_us, partial(self._greet, self._attempt))

    def _dial_later(self) -> None:
        if self._is_closed:
            return
        self._attempt += 1
        self._exchange.world.after(
            self.book.take_backoff_ms() * 1_000, partial(self._dial_if, self._attempt)
        )

    def _dial_if(self, attempt: int) -> None:
        if attempt == self._attempt and self.far is None:
            self._dial()

    def _greet(self, attempt: int) -> None:
        """Complete a connection attempt: exchange hellos if there is a listener."""
        process = self._process
        if attempt != self._attempt or process.is_gone or self._is_closed:
            return
        if process.host.paused:  # the answer waits for it
            self._exchange.world.after(BACKOFF_MS_MIN * 1_000, partial(self._greet, attempt))
            return
        self._is_dialling = False
        listener = self._exchange.listener_at(process.host, str(self.address))
        if isinstance(listener, Process) and process.host.original is not None:
            linked = listener.incoming.get(process.hello.node_id)
            if Exemption.EARLY_CLONE.excuses(
                not linked or linked.host is not process.host.original
            ):
                listener = None
        try:
            answered = (
                self._exchange_hellos(listener) if listener is not None else DialOutcome.ANOTHER
            )
        except Gone:
            answered = DialOutcome.ANOTHER
        self._go_on(answered)

    def _go_on(self, answered: DialOutcome) -> None:
        if self._process.is_gone:
            return
        if answered in (DialOutcome.ANOTHER, DialOutcome.COPY):
            if self.book.failed(str(self.address), self._spent_ms):
                self._dial_later()
            else:
                self._dial()
        elif answered is DialOutcome.REFUSED:
            self._dial_later()

    def _exchange_hellos(self, listener: Listener) -> DialOutcome:
        process = self._process
        hello, refusal = listener.greet(process, process.hello._replace(meant=self.node_id))
        answered, reason = process.table.check_answer(self.node_id, hello, refusal)
        if answered is DialOutcome.LINKED:
            assert isinstance(listener, Process)
            one, other = process.host, listener.host
            self._exchange.checker.outsiders_are_never_linked(
                one.node_id, self.node_id, one.outsider, other.outsider
            )
            self.far, self.hello, self.is_established = listener, hello, True
            self.established_seconds = self._exchange.world.now_us / 1e6
            self.book.worked(str(self.address))
            process.tell(LinkOpened(self.node_id, incarnation=listener.hello.incarnation))
            return answered
        if refusal is None and isinstance(listener, Process):
            listener.forget(process)  # it had accepted us
            if answered is DialOutcome.COPY:
                told = verdict_on(reason).reason
                listener.host.obey(f"node {process.hello.node_id} {REFUSES}: {told}")
        if answered is DialOutcome.STOP:
            process.host.obey(f"node {self.node_id} {reason}")
        return answered
