"""Measure all that docs/reference/performance.md and the README show, in about eleven minutes.

It runs parts of other benchmarks one after the other, and prints the tables of that page. With
--save, it writes bench/results/overview and the pages, once all parts have run. Saving needs an
idle machine, all systems, and a compiled checkout without uncommitted changes in src.
"""

import argparse
import io
import sys
from contextlib import redirect_stdout
from pathlib import Path

import compare
import footprint
import headline
import leader_loss
import page
import plain_install
import plots
import programs
from command_line import names, parser, wait_until_idle
from results import DIRECTORY, Results
from systems import SYSTEMS, Quorate, installed

TRIAL = "--keys 100 --warmup 0.1 --rotations 1"
PARTS = {  # the benchmark, its options, and those that a trial adds
    "compare": (
        compare,
        "--work set,get --loads 1x1,64x16 --rotations 5 --minutes 3",
        f"{TRIAL} --minutes 0.01",
    ),
    "programs": (programs, "--quick --no-groups --seconds 0.4", f"{TRIAL} --seconds 0.05"),
    "tls": (
        programs,
        "--only quorate --no-groups --without-tls --quick --work get,set --seconds 0.4",
        f"{TRIAL} --seconds 0.05",
    ),
    "plain": (plain_install, "--only quorate", "--rounds 1 --seconds 0.1"),
    "failover": (leader_loss, "--ways kill,stop --times 3", "--ways kill --times 1"),
    "footprint": (footprint, "--rotations 1", "--znodes 160"),
}


def check_can_save(systems: list[str]) -> None:
    """Refuse at once what would make the page incomplete or its commit untrue."""
    plots.require()
    wanted = argparse.Namespace(systems=list(installed(systems)))
    programs.installed_libraries(wanted)
    if set(wanted.systems) != set(SYSTEMS):
        raise SystemExit("the page shows all systems: run `make bench-peers`, and omit --only")
    if not plain_install.can_run():
        raise SystemExit(plain_install.NEEDS)
    if "-dirty" in str(Quorate.version()):
        raise SystemExit("the page names a commit: first commit the changes in src")
    wait_until_idle(must=True)


def run(part: str, args: argparse.Namespace) -> Results:
    """Run one part. Of two equal options, a benchmark takes the later."""
    benchmark, options, trial = PARTS[part]
    sys.argv = [benchmark.__name__, "--json", "--dir", str(args.dir)]
    sys.argv += ["--only", ",".join(args.systems), *options.split()]
    sys.argv += trial.split() if args.trial else []
    print(f"==== {part}", file=sys.stderr)
    with redirect_stdout(io.StringIO()) as output:
        benchmark.main()
    return Results.parse(output.getvalue())


def store(found: dict[str, Results], directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for part, results in found.items():
        (directory / f"{part}.jsonl").write_text(results.lines(), encoding="utf-8")


def main() -> None:
    made = parser(__doc__)
    add = made.add_argument
    text = f"systems, of {','.join(SYSTEMS)} (default: all)"
    add("--only", type=names(SYSTEMS), dest="systems", default=list(SYSTEMS), help=text)
    either = made.add_mutually_exclusive_group().add_argument
    either("--save", action="store_true", help="save to bench/results/overview; update the pages")
    either("--trial", action="store_true", help="only check that all parts run, at tiny sizes")
    args = made.parse_args()
    if args.save:
        check_can_save(args.systems)
    found = {}
    for part in PARTS:
        if part == "plain" and not plain_install.can_run():
            print(f"the part `plain` is left out: {plain_install.NEEDS}", file=sys.stderr)
            continue
        found[part] = run(part, args)
        store(found, args.dir / "overview")  # a part that fails does not lose the others
    print(headline.overview(found))
    if args.save:
        if len(headline.origins(found)) > 1:
            raise SystemExit("the checkout has changed during the run: nothing is saved")
        store(found, DIRECTORY / "overview")
        page.write()
