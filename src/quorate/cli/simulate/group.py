"""``quorate simulate``: deterministic simulation of clusters under faults.

    run                   run.py
    replay, shrink        scenarios.py
    machines              machines.py
    mutants               mutants.py
    compare               compare.py
    properties, faults    lists.py

Exit codes: 0 no violation; 1 a violation; 2 usage error or invalid file.
"""

import click

from quorate.cli.common.options import InOrder
from quorate.cli.simulate import compare, lists, machines, mutants, run, scenarios, situations

_HELP = """Run quorate's own code on simulated clusters under faults, from seeds.

A seed fixes everything: which faults a run has and when they strike, what clients ask, how long
each message takes. The same seed gives the same run, bit for bit, on any machine.

\b
quorate simulate run --seeds 100         try a hundred seeds on all cores
quorate simulate run --first-seed 7      try one
quorate simulate replay FILE --trace     see what happens in a scenario
quorate simulate shrink FILE             minimise a failing scenario
quorate simulate mutants                 check that removing any safety rule is detected
"""


@click.group("simulate", cls=InOrder, help=_HELP)
def command() -> None:
    """Find the subcommand and run it."""


command.add_command(run.command)
command.add_command(scenarios.replay)
command.add_command(scenarios.shrink)
command.add_command(machines.command)
command.add_command(mutants.command)
command.add_command(compare.command)
command.add_command(lists.properties)
command.add_command(lists.faults)
command.add_command(situations.command)
