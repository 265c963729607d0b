"""CPU time that the load generator itself spends on one operation.

It runs against a server that answers at once. Exit code 1 above 20 microseconds: the figures of the
other benchmarks would then measure the generator.
"""

import json
import subprocess

from command_line import parser
from run_load import loader

from support.scripted_server import ScriptedServer

MICROSECONDS_MAX = 20


def main() -> int:
    parser(__doc__).parse_args()
    with ScriptedServer() as server:
        command = [loader(), "-s", server.address, "-u", "0", "-n", "64", "-w", "16", "-t", "2"]
        report = json.loads(subprocess.check_output(command).splitlines()[-1])
    microseconds = 1e6 * report["client_cpu"] * report["seconds"] / report["ops"]
    print(f"{microseconds:.1f} microseconds per operation; the limit is {MICROSECONDS_MAX}")
    return int(microseconds > MICROSECONDS_MAX)
