"""Outsiders: nodes with a wrong data directory, clones and recovered clusters.

They model an unmounted or wrong volume, a machine copied while running, and
a recovery from a cluster that is still alive. Each outsider is a host with its own disk and no
clients, on the cluster's network. The cluster must neither admit it nor be disrupted by it.
A cluster that takes over the clients of a lost one is in ``disasters.py``.

Only detectable cases are injected: some node always remains that can tell the outsider from the
original (see ``unmount``).

Invariants:
    * the directory that belongs to a machine is set aside unharmed, and put back by ``mount``
    * a copy holds what a directory held, settled as after a loss of power
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from quorate.consensus.configuration import Configuration
from quorate.errors import UsageError
from quorate.lab.simulation.checks.checkers import Checkers, OutsideCheckers
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.dialled_links import DialledLinks
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.host import Build, Host, HostSettings
from quorate.lab.simulation.world import World
from quorate.replication.incarnations import before_era_after
from quorate.replication.stored_incarnations import newest_used
from quorate.storage.identity import Identity, save_identity
from quorate.storage.inspection import inspect_directory
from quorate.storage.survivor import Survivor, read_survivor
from quorate.storage.transplant import NewDirectory, transplant

FIRST_NUMBER = 100
"""Machines of outsiders that have no place in the cluster are numbered from here."""


class _Party(NamedTuple):
    """A group of outsiders that may link only to each other."""

    name: str
    checkers: Checkers
    build: Build


class Outsiders:
    """All outsiders of one run.

    Args:
        hosts: the machines of the cluster, by number.
        links: what connects all machines.
        checkers: of the cluster.

    Attributes:
        build_for: returns the core builder for a party's checkers.
    """

    def __init__(
        self,
        world: World,
        hosts: Mapping[int, Host],
        links: DialledLinks,
        settings: HostSettings,
        checkers: Checkers,
    ) -> None:
        self.build_for: Callable[[Checkers], Build] | None = None
        self._world = world
        self._rng = world.rng("outsiders")
        self._hosts = hosts
        self._links = links
        self._settings = settings
        self._checkers = checkers
        self._parties = self._numbers = 0
        self._successors: dict[str, list[Host]] = {}

    # ---- in the place of a machine's own directory ---------------------------------------------

    def at(self, number: int) -> Host:
        """The host that now occupies a machine of the cluster."""
        return self._links.machines[number]

    def is_displaced(self, number: int) -> bool:
        """Whether another directory is in the place of a machine's own."""
        return self.at(number) is not self._hosts[number]

    def unmount(self, number: int) -> bool:
        """Substitute an empty directory; return False if no node could detect that.

        If all founders lose their directories, they rightly found a new cluster. Only a sole
        founder is stopped by the members that joined it, if they are running.
        """
        host = self._hosts[number]
        if host.joins or len(host.listed) == 1:
            is_known = self._is_expected(host)
        else:
            is_known = self.has_other_founder(host)
        if not host.is_founded or Exemption.EMPTY_FOUNDERS.excuses(not is_known):
            return False
        self._displace(host, VirtualDisk(), "an empty directory")
        return True

    def has_other_founder(self, host: Host) -> bool:
        """Whether the directory of another founder shows that the cluster exists."""
        return any(
            other.is_founded and not other.joins and not self.is_displaced(other.number)
            for other in self._hosts.values()
            if other is not host
        )

    def put_foreign(self, number: int) -> bool:
        """Substitute the directory of another cluster's only node; False if no peer is listed."""
        host = self._hosts[number]
        founders = [each for each in self._hosts.values() if not each.joins]
        if set(host.listed) == {host.node_id} or not all(each.is_founded for each in founders):
            return False
        disk, random_id = VirtualDisk(), partial(self._rng.bytes, 16)
        founding = f"{host.node_id}={host.address}"
        save_identity(disk, Identity(random_id(), host.node_id, random_id(), founding=founding))
        self._displace(host, disk, "the wrong volume")
        self.at(number).is_foreign = True
        return True

    def mount(self, number: int) -> bool:
        """Put the right directory back; return False if it is already in place."""
        if not self.is_displaced(number):
            return False
        self._links.machines[number] = self._hosts[number]
        return True

    def _displace(self, host: Host, disk: VirtualDisk, what: str) -> None:
        number = host.number
        stray = self._make(host.node_id, number, self._party(f"{what} of node {host.node_id}"))
        stray.disk, stray.is_harmed = disk, True
        stray.address, stray.joins = host.address, host.joins
        stray.listed = dict(host.listed)
        self._links.machines[number] = stray

    def _is_expected(self, host: Host) -> bool:
        """Whether all other nodes that run take this one for a member."""
        others = [each for each in self._hosts.values() if each.alive and each is not host]
        return bool(others) and all(host.node_id in o.configuration().members for o in others)

    def _copy(self, host: Host) -> VirtualDisk:
        twin = host.disk.clone()
        twin.crash(self._rng.draw)
        return twin

    # ---- beside the cluster --------------------------------------------------------------------

    def clone(self, number: int, duration_us: int) -> None:
        """Run a copy of a running machine beside it for the duration."""
        original = self._hosts[number]
        if not original.alive or self.is_displaced(number):
            return
        party = self._party(f"a clone of node {original.node_id}")
        twin = self._make(original.node_id, self._next_number(), party)
        twin.disk, twin.is_harmed = self._copy(original), True
        twin.address = _address_of(twin)
        twin.listed, twin.original = dict(original.listed), original
        self._links.machines[twin.number] = twin
        self._start(twin)
        self._world.after(duration_us, partial(self._discard, twin))

    def recover(self, number: int, nodes: Iterable[int], *, is_backup: bool = False) -> bool:
        """Recover a second cluster from a machine's directory; False if it holds nothing yet.

        Its nodes are at the addresses that these members of the cluster had until now. One more
        joins them, under the next id that the old cluster used.

        Args:
            number: the machine.
            nodes: ids of the new members.
            is_backup: only its newest snapshot is used, as ``quorate snapshot restore`` does.
        """
        disk = self._copy(self._hosts[number])
        try:
            survivor = read_survivor(disk, inspect_directory(disk), f"node {number}")
        except UsageError:
            return False
        if is_backup:
            if survivor.snapshot is None:
                return False
            survivor = replace(survivor, entries=(), hard_state=None)
        addresses = {self._hosts[node].node_id: self._hosts[node].address for node in nodes}
        party = self._party(
            f"the cluster {'restored' if is_backup else 'recovered'} from node {number}"
        )
        machines = []
        for node, address in addresses.items():
            host = self._make(node, self._next_number(), party)
            host.address, host.listed = address, dict(addresses)
            _fill(host, survivor, addresses)
            machines.append(host)
        later = [node for node in self._hosts if node not in addresses][:1]
        for node in later:
            host = self._make(node, self._next_number(), party)
            host.address, host.listed = _address_of(host), dict(addresses)
            host.joins = True
            machines.append(host)
        self._successors[party.name] = machines
        for host in machines:
            self._links.machines[host.number] = host
        return True

    def start_successors(self) -> None:
        """Start the nodes of recovered clusters that have never run."""
        for machines in self._successors.values():
            for host in machines:
                if not host.life:
                    self._start(host)

    def leaderless(self) -> list[str]:
        """Recovered clusters that have no leader."""
        return [name for name, machines in self._successors.items() if not is_led(machines)]

    def leave(self) -> None:
        """Remove wrong directories and clones; recovered clusters stay."""
        successors = [host for machines in self._successors.values() for host in machines]
        for number, host in list(self._links.machines.items()):
            if host.outsider and host not in successors:
                self._end(host)
                if number in self._hosts:
                    self.mount(number)
                else:
                    del self._links.machines[number]

    # ---- details -------------------------------------------------------------------------------

    def _party(self, what: str) -> _Party:
        assert self.build_for is not None
        self._parties += 1
        checkers = OutsideCheckers(self._checkers.identity)
        return _Party(f"{what} ({self._parties})", checkers, self.build_for(checkers))

    def _make(self, node: int, number: int, party: _Party) -> Host:
        host = Host(
            node, self._world, party.checkers, self._settings, party.build, self._links.ports
        )
        host.number, host.outsider = number, party.name
        host.rng = self._world.rng(f"{party.name} node {node}")
        host.send = self._links.send
        host.on_up, host.on_down = self._links.started, self._links.stopped
        return host

    def _next_number(self) -> int:
        self._numbers += 1
        return FIRST_NUMBER + self._numbers

    def _start(self, host: Host) -> None:
        if host.start():
            self._links.started(host)

    def _end(self, host: Host) -> None:
        if host.alive or host.is_starting:
            host.kill()

    def _discard(self, host: Host) -> None:
        if self._links.machines.get(host.number) is host:
            self._end(host)
            del self._links.machines[host.number]


def is_led(hosts: Iterable[Host]) -> bool:
    """Whether one of these nodes is an established leader."""
    return any(host.alive and host.replica.leadership.established for host in hosts)


def _address_of(host: Host) -> str:
    return f"10.1.0.{host.number}:2281"


def _fill(host: Host, survivor: Survivor, addresses: Mapping[int, str]) -> None:
    """What ``quorate cluster recover`` does for one member."""
    newest = newest_used(survivor.identity.incarnation, survivor.chunks(), survivor.entries)
    new = NewDirectory(
        node_id=host.node_id,
        directory_id=host.rng.bytes(16),
        configuration=Configuration.of(addresses, addresses=addresses).encode(),
        founding=",".join(f"{node}={address}" for node, address in sorted(addresses.items())),
    )
    transplant(host.disk, new, survivor.source(before_era_after(newest)))
