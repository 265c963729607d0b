"""What nodes lose if they are neither compiled nor have the extra `fast`.

Two clusters of this checkout run at once, and short loads alternate between them as in `against`.
Run `make compiled` first.
"""

import os
import tempfile
from contextlib import ExitStack
from dataclasses import asdict
from importlib.util import find_spec
from itertools import product
from pathlib import Path

import against
from command_line import Progress, begin, comparison, finish, positive
from compare import WORKS
from run_load import Load
from systems import ROOT

from quorate.compiling import sources

FAST = ("uvloop", "isal")
NEEDS = "first install the extra `fast`, and run `make compiled`"
CASES = list(product((WORKS["get-hot"], WORKS["set-hot"]), (Load(1, 1), Load(64, 16))))


def can_run() -> bool:
    """Whether this checkout has the fast build, with which the plain one is compared."""
    return sources.fits() and all(map(find_spec, FAST))


def main() -> None:
    made = comparison(__doc__, ("quorate",))
    made.add_argument("--rounds", type=positive(int), default=5, help="pairs for each load")
    made.add_argument("--seconds", type=positive(float), default=0.3, help="of each turn")
    args = made.parse_args()
    if not can_run():
        raise SystemExit(NEEDS)
    args.systems = ["quorate"]
    results = begin(args, "plain")
    pairs = len(CASES) * args.rounds
    progress = Progress(pairs, pairs * 4 * args.seconds)
    with ExitStack() as stack:
        hiding = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for package in FAST:
            (hiding / f"{package}.py").write_text("raise ModuleNotFoundError\n")
        path = f"{hiding}{os.pathsep}{ROOT / 'src'}"
        plain = against.start(stack, args.dir, ROOT / "src", PYTHONPATH=path, QUORATE_PURE="1")
        fast = against.start(stack, args.dir, None)
        for work, load in CASES:
            found = against.alternate(fast, plain, work, load, args.rounds, progress, args.seconds)
            what = {"work": work.name, "title": work.title, "load": str(load)}
            for rotation, pair in enumerate(found, 1):
                for build, sample in zip(("compiled", "plain"), pair, strict=True):
                    results.add(rotation=rotation, build=build, **what, **asdict(sample))
    progress.done()
    finish(args, results)
