"""A simulated fleet with limited processors and bandwidth, for measurements."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from quorate.lab.simulation.machines.fleet import Fleet, VirtualMachine
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host


class Hardware(NamedTuple):
    """What work costs; 0: nothing.

    Attributes:
        bytes_per_ms: of a machine's network card in each direction, for traffic between replicas.
        write_us: of a replica's own core, for each write that it applies.
        message_us: the same for each message that it sends, to a peer or a client.
    """

    bytes_per_ms: int = 0
    write_us: int = 0
    message_us: int = 0


class LimitedFleet(Fleet):
    """Each replica has one core, and the replicas of a machine share its bandwidth.

    Attributes:
        busy_us: the time that each replica's core has worked.
    """

    def __init__(self, *arguments: Any, hardware: Hardware, **options: Any) -> None:
        self.hardware = hardware
        self.busy_us: Counter[Host] = Counter()
        self._paid: dict[Host, tuple[int, int]] = {}
        self._sent_us: Counter[VirtualMachine] = Counter()
        self._received_us: Counter[VirtualMachine] = Counter()
        super().__init__(*arguments, **options)

    def cluster(self, group: int) -> VirtualCluster:
        """The nodes of a group, whose turns and messages take time."""
        if group not in self.clusters:
            cluster = super().cluster(group)
            for host in cluster.hosts.values():
                host.on_turn = self._on_turn
            if self.hardware.bytes_per_ms:
                vars(cluster.network)["send"] = partial(self._send, cluster, cluster.network.send)
        return self.clusters[group]

    def _on_turn(self, host: Host, turn: Any) -> None:
        self.sockets.on_turn(host, turn)
        if self.hardware.write_us:
            zxid = host.core.service.tree.zxid
            paid_zxid, owed_us = self._paid.get(host, (zxid, 0))
            owed_us += max(0, zxid - paid_zxid) * self.hardware.write_us
            owed_us += (len(turn.sends) + len(turn.writes)) * self.hardware.message_us
            spent_us = owed_us if host.spend(owed_us) else 0
            self._paid[host] = (zxid, owed_us - spent_us)
            self.busy_us[host] += spent_us

    def _send(self, cluster: VirtualCluster, send: Callable[..., None], *message: Any) -> None:
        """A message waits its turn at both network cards."""
        one, other = (self.placed[cluster.hosts[node]][0] for node in message[:2])
        now_us, length_us = self.world.now_us, len(message[3]) * 1_000 // self.hardware.bytes_per_ms
        self._sent_us[one] = max(self._sent_us[one], now_us) + length_us
        self._received_us[other] = max(self._received_us[other], now_us) + length_us
        self.world.at(max(self._sent_us[one], self._received_us[other]), partial(send, *message))
