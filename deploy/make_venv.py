"""Creates a virtual environment with the fastest Python on this machine, and installs quorate.

    python3 deploy/make_venv.py DIRECTORY [PYTHON]

Build options matter more than the version: without profile-guided optimisation (pyenv's default), a
node uses 50 % more CPU. The script uses PYTHON if given, else ``python3`` unless another
interpreter is 10 % faster. An existing environment is kept, and the packages are reinstalled.

Must run on any Python 3, so that it can report one that is too old.
"""

import os
import shutil
import struct
import subprocess
import sys
import time
from importlib.util import find_spec
from pathlib import Path

OLDEST = (3, 15)
NAMES = ("python3", "python3.15")
PLACES = ("/usr/local/bin", "/usr/bin")
QUICKER = 1.1
PAIRS = 12
PAIRS_MIN = 3
PROBES = 10
OPTIONS = ("--quiet", "--disable-pip-version-check", "--no-compile")
SOURCES = ("-x", "/(simulation|checking)/", "src")  # of a node


class Thing:
    """A short-lived object for the microbenchmark."""

    __slots__ = ("name", "number")

    def __init__(self, number, name):
        self.number, self.name = number, name

    def both(self, extra=0):
        return self.number, self.name, extra


def work():
    """Microbenchmark of the operations that dominate a request."""
    head, known = struct.Struct(">iqi"), {}
    data = head.pack(1, 2, 3) * 4
    for number in range(2000):
        first, second, third = head.unpack_from(data, 16)
        thing = Thing(first, data[4:20])
        known[thing.name] = thing.both(extra=number)
        head.pack(first, second, third)
        isinstance([each for each in (first, second, third) if each], list)


def probe():
    """Print version, venv support, benchmark seconds and prefix, for ``ask``."""
    has_venv = find_spec("ensurepip") is not None  # Debian has it in a package of its own
    best = 1.0
    for _ in range(PROBES):
        begin = time.process_time()  # other programs may be busy
        work()
        best = min(best, time.process_time() - begin)
    print(sys.version_info[0], sys.version_info[1], int(has_venv), best, sys.base_prefix)


def ask(python):
    """Return (version, has venv, seconds, prefix) of an interpreter; None if it does not run."""
    try:
        command = [python, str(Path(__file__).resolve()), "--probe"]
        output = subprocess.check_output(command, stderr=subprocess.DEVNULL).decode()
    except (OSError, subprocess.CalledProcessError):
        return None
    major, minor, has_venv, seconds, place = output.split(None, 4)
    return (int(major), int(minor)), has_venv == "1", float(seconds), place.strip()


def is_quicker(python, than):
    """Whether ``python`` is 10 % faster; runs alternate to cancel out background load."""
    slow, quick, wins = [], [], 0
    for pairs in range(1, PAIRS + 1):
        slow.append(ask(than)[2])
        quick.append(ask(python)[2])
        wins += slow[-1] > QUICKER * quick[-1]
        # On a shared host, one lucky run of the slower one would decide between the best times.
        if pairs >= PAIRS_MIN and (min(slow) > QUICKER * min(quick) or 2 * wins > pairs):
            return True
    return False


def candidates():
    """Paths of candidate interpreters, the default one first."""
    found = [shutil.which(name) for name in NAMES]
    found += [f"{place}/{name}" for place in PLACES for name in NAMES]
    files = {}
    for python in found:
        if python and os.access(python, os.X_OK):
            files.setdefault(os.path.realpath(python), python)
    return list(files.values())


def choose(wanted):
    """The interpreter to take, and why; exits with advice if there is none."""
    chosen, why, places, no_venv = None, "", set(), None
    for python in [wanted] if wanted else candidates():
        answer = ask(python)
        if answer is None or answer[0] < OLDEST or answer[3] in places:
            continue
        _, has_venv, _, place = answer
        places.add(place)
        if not has_venv:
            no_venv = python
        elif chosen is None:
            chosen = python
        elif is_quicker(python, chosen):
            chosen, why = python, f", which was built to run faster than {chosen}"
    if chosen:
        return chosen, why
    if no_venv:
        sys.exit(f"error: {no_venv} has no venv module; on Debian: apt install python3-venv")
    sys.exit(
        f"error: quorate needs Python 3.15 or newer; {wanted or 'python3'} is missing or too old\n"
        "       install one, or name it: make PYTHON=/path/to/python3.15"
    )


def has_pip(python):
    """Whether this interpreter has a pip, which can install into other environments too."""
    return subprocess.call([python, "-c", "import pip"], stderr=subprocess.DEVNULL) == 0


def make(directory, wanted):
    """Create the environment; return the pip command for it, and extra packages to install.

    ensurepip takes as long as all the rest, so it is only a fallback.
    """
    python, why = choose(wanted)
    print(f"making {directory} with {python}{why}", flush=True)
    if has_pip(python):
        subprocess.check_call([python, "-m", "venv", "--without-pip", directory])
        return [python, "-m", "pip", "--python", f"{directory}/bin/python"], ["pip"]
    subprocess.check_call([python, "-m", "venv", directory])
    return [f"{directory}/bin/python", "-m", "pip"], []


def main():
    if sys.argv[1] == "--probe":
        probe()
        return
    directory = sys.argv[1]
    python = f"{directory}/bin/python"
    pip, more = [python, "-m", "pip"], []
    if not Path(directory, "bin", "pip").exists():
        pip, more = make(directory, sys.argv[2] if len(sys.argv) > 2 else None)
    print("installing what a node needs", flush=True)
    install = [*pip, "install", *OPTIONS, *more, "-e"]
    if subprocess.call([*install, ".[fast]"]):
        print("isal or uvloop cannot be installed here: nodes will be slower")
        subprocess.check_call([*install, "."])
        for package in ("uvloop", "isal"):  # either helps without the other
            subprocess.call([*pip, "install", *OPTIONS, "--only-binary", ":all:", package])
    # Compiling to bytecode would otherwise dominate each node's start-up.
    subprocess.check_call([python, "-m", "compileall", "-q", *SOURCES])


if __name__ == "__main__":
    main()
