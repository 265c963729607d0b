"""What ``--record`` costs, and whether a node that was recorded under load replays exactly.

Two clusters run at once, one with recording nodes, and short loads alternate between them.
Throughput is the mean of all rounds, so that rounds with a checkpoint count. Then the leader stops,
and its newest segment is replayed.
"""

from contextlib import ExitStack
from statistics import mean

from command_line import Progress, cluster, parser
from compare import WORKS
from run_load import Load, Sample, measure, warm_up
from systems import Quorate

from support.harness import run_quorate

SECONDS = 0.6
CASES = (("set", "1x1"), ("set", "256x1"), ("set", "64x16"), ("get", "64x16"))


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--rounds", type=int, default=8, help="pairs for each load (default: 8)")
    made.add_argument("--leader-only", action="store_true", help="record one node, not all three")
    args = made.parse_args()
    runs = len(CASES) * args.rounds
    progress = Progress(runs, 2 * runs * (SECONDS + 0.3))
    with ExitStack() as stack:
        systems = [stack.enter_context(cluster("quorate", args.dir)) for _ in range(2)]
        recorded = systems[1]
        assert isinstance(recorded, Quorate)
        nodes = list(recorded.cluster.nodes.values())[: 1 if args.leader_only else None]
        leader = nodes[0]
        for node in nodes:
            node.options += ["--record", str(node.directory / "recording")]
        for system in systems:
            system.start()
            assert isinstance(system, Quorate)
            system.cluster.quorate("transfer", "1")
            assert system.cluster.leader().node_id == 1
            system.wait_settled()
            warm_up(system)
        print(f"{'':10} {'ops/s':>9} {'recorded':>9} {'change':>8} {'CPU us':>8} {'recorded':>9}")
        for name, load in CASES:
            samples: list[list[Sample]] = [[], []]
            for number in range(args.rounds):
                progress.step(f"{name} {load}")
                for side in (number % 2, 1 - number % 2):
                    sample = measure(
                        systems[side], WORKS[f"{name}-hot"], Load.parse(load), SECONDS, 0.1
                    )
                    samples[side].append(sample)
            progress.done()
            off, on = (mean(each.ops_s for each in side) for side in samples)
            cpu = [1000 * mean(each.cpu_s_per_1000 for each in side) for side in samples]
            rates = f"{off:9,.0f} {on:9,.0f} {on / off - 1:+8.1%}"
            print(f"{name} {load:6} {rates} {cpu[0]:8.1f} {cpu[1]:9.1f}")
        leader.terminate()
        for node in nodes:
            if "recording paused" in node.log:
                raise SystemExit(f"node {node.node_id} did not record everything:\n{node.log}")
        print(*(line for line in leader.log.splitlines() if "recording ended" in line))
        directory = str(leader.directory / "recording")
        replayed = run_quorate("replay", directory, "--last", "0s", seconds=600)
        print(replayed.stdout + replayed.stderr, end="")
        raise SystemExit(replayed.returncode)
