"""Whatever a measurement starts ends with it."""

import subprocess
import sys
from pathlib import Path

from support import ROOT

MEASUREMENT = f"""
import signal, sys
sys.path[:0] = [{str(ROOT / "bench")!r}, {str(ROOT / "tests")!r}]
from pathlib import Path
from systems import Installed

class Sleeper(Installed):
    name, ports_per_node = "sleeper", 1
    version = classmethod(lambda cls: "1")
    command = lambda self, number, home: ["sleep", "60"]
    role = lambda self, number: "leader"

with Sleeper(Path(sys.argv[1])) as system:
    system.start()
    print(*system.pids, flush=True)
    signal.pause()
"""


def test_a_measurement_that_is_told_to_end_takes_its_servers_along(tmp_path: Path) -> None:
    """SIGTERM, from a supervisor or a timeout, leaves no server behind."""
    command = [sys.executable, "-c", MEASUREMENT, str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as measurement:
        assert measurement.stdout is not None
        pids = measurement.stdout.readline().split()
        measurement.terminate()
        assert measurement.wait(60) == 1
    assert len(pids) == 3
    assert not any(Path(f"/proc/{pid}").exists() for pid in pids)
