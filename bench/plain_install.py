"""What nodes lose if they are neither compiled nor have the extra `fast`.

Two clusters of this checkout run at once, and short loads alternate between them as in `against`.
Run `make compiled` first.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import ExitStack
from importlib.util import find_spec
from itertools import product
from pathlib import Path

import against
from command_line import Progress, parser, positive
from compare import WORKS
from run_load import Load
from systems import ROOT

from quorate.compiling import sources

FAST = ("uvloop", "isal")
CASES = list(product((WORKS["get-hot"], WORKS["set-hot"]), (Load(1, 1), Load(64, 16))))


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--rounds", type=positive(int), default=5, help="pairs for each load")
    made.add_argument("--seconds", type=positive(float), default=0.3, help="of each turn")
    args = made.parse_args()
    if not sources.fits() or not all(map(find_spec, FAST)):
        raise SystemExit("first install the extra `fast`, and run `make compiled`")
    pairs = len(CASES) * args.rounds
    progress = Progress(pairs, pairs * 4 * args.seconds)
    with ExitStack() as stack:
        hiding = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for package in FAST:
            (hiding / f"{package}.py").write_text("raise ModuleNotFoundError\n")
        path = f"{hiding}{os.pathsep}{ROOT / 'src'}"
        plain = against.start(stack, args.dir, ROOT / "src", PYTHONPATH=path, QUORATE_PURE="1")
        fast = against.start(stack, args.dir, None)
        print(f"{'':44} {'compiled':>10} {'plain':>10} {'ratio':>7}   middle half")
        for work, load in CASES:
            found = against.alternate(fast, plain, work, load, args.rounds, progress, args.seconds)
            progress.done()
            against.show(f"{work.title}  {load}", found)
