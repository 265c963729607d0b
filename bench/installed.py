"""An installed node against this compiled checkout.

    make compiled
    python bench installed --prepare    pip install into .bench, then `quorate compile` there
    python bench installed

Both clusters run at once, on the same interpreter, and short loads alternate between them as in
`against`. Each rotation starts new clusters.
"""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import against
from command_line import Progress, begin, comparison, finish
from compare import WORKS
from run_load import BUILD, Load
from systems import ROOT

from quorate.compiling import sources

SITE = BUILD / "installed"
LOADS = (Load(1, 1), Load(64, 16))


def compile_there(*flags: str) -> int:
    """Run the installed ``quorate compile``; return its exit code."""
    command = [sys.executable, "-m", "quorate", "compile", *flags]
    return subprocess.call(command, env=os.environ | {"PYTHONPATH": str(SITE)}, stdout=sys.stderr)


def is_prepared() -> bool:
    """Whether both are compiled, from the same sources."""
    places = (SITE / "quorate.build" / "compiled", Path(sources.COMPILED))
    if not sources.is_compiled() or not places[0].exists() or compile_there("--check"):
        return False
    return len({(place / "quorate" / sources.MANIFEST).read_text() for place in places}) == 1


def main() -> int:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--prepare", action="store_true", help="install; measure nothing")
    parser.add_argument("--rotations", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=8, help="pairs per load and rotation")
    args = parser.parse_args()
    if args.prepare:
        shutil.rmtree(SITE, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps"]
        return subprocess.call([*pip, "--target", SITE, ROOT]) or compile_there()
    if not is_prepared():
        raise SystemExit("first run `make compiled` and `python bench installed --prepare`")
    args.systems = ["quorate"]
    results = begin(args, "installed")
    steps = args.rotations * len(LOADS) * args.rounds
    progress = Progress(steps, steps * 2.2)
    for rotation in range(1, args.rotations + 1):
        with ExitStack() as stack:
            both = against.start(stack, args.dir, SITE), against.start(stack, args.dir, None)
            for load in LOADS:
                for there, here in against.alternate(
                    *both, WORKS["set-hot"], load, args.rounds, progress
                ):
                    speed, cpu = (
                        there.ops_s / here.ops_s,
                        there.cpu_s_per_1000 / here.cpu_s_per_1000,
                    )
                    results.add(
                        rotation=rotation, load=str(load), speed=speed, cpu=cpu, noise=here.noise
                    )
    progress.done()
    finish(args, results)
    return 0
