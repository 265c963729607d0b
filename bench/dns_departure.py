"""How long a member stays in the DNS answers of three nodes after kill -9; exits 1 above 1 s."""

import argparse
import statistics
import tempfile
import time
from pathlib import Path

from command_line import positive

from support.harness import PATIENCE, Cluster
from support.names import WEB, member, ports_at, start_with_dns, wait_for_ports

LIMIT_MS = 1_000


def departure_ms(cluster: Cluster, ports: list[int]) -> float:
    """Until all nodes answer with only the member that stays."""
    with member(cluster.servers, "10.0.0.2:2"):
        for port in ports:
            wait_for_ports(port, WEB, 1, 2)
        killed = time.monotonic()
    while any(ports_at(port, WEB) != {1} for port in ports):
        if time.monotonic() - killed > PATIENCE:
            raise SystemExit("the member never left")
        time.sleep(0.01)
    return 1000 * (time.monotonic() - killed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=positive(int), default=20, help="(default: %(default)s)")
    kills = parser.parse_args().kills
    with tempfile.TemporaryDirectory() as place, Cluster(Path(place)) as cluster:
        ports = start_with_dns(cluster)
        with member(cluster.servers, "10.0.0.1:1"):
            times = [departure_ms(cluster, ports) for _ in range(kills)]
    print(f"{kills} kills: median {statistics.median(times):.0f} ms, longest {max(times):.0f} ms")
    if max(times) > LIMIT_MS:
        raise SystemExit(f"above the limit of {LIMIT_MS} ms")
