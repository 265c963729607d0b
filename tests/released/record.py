#!/usr/bin/env python3
"""Records what a release offers to programs, and the data that it stores.

    .venv/bin/python tests/released/record.py COMMIT

writes ``tests/released/COMMIT/``; COMMIT is the commit that is checked out. Run it once for a
release, and after a format has changed. An existing record is never written again, because users
have programs and data like it.

    promises.json       what programs rely on (offered.py, answers.py)
    samples.json        messages between nodes and stored forms, hex by name (samples.py)
    *.zip               data directories, and a backup (stored.py)
    stored.json         what must be found in them
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from released.answers import answers
from released.offered import offered
from released.samples import encoded_samples
from released.stored import store
from support.harness import Cluster


def promises() -> dict[str, Any]:
    """What this release offers to programs."""
    with TemporaryDirectory() as name, Cluster(Path(name), 3, ["--log-format", "json"]) as cluster:
        cluster.start()
        return offered() | {"answers": answers(cluster, Path(name))}


def write(path: Path, found: dict[str, Any]) -> None:
    """Write JSON with one line for each entry of each part."""
    parts = []
    for name, part in found.items():
        lines = ",\n".join(f"{json.dumps(key)}: {json.dumps(part[key])}" for key in part)
        parts.append(f"{json.dumps(name)}: {{\n{lines}\n}}")
    path.write_text("{\n" + ",\n".join(parts) + "\n}\n", encoding="utf-8")


def main() -> None:
    """Record the release named on the command line."""
    (name,) = sys.argv[1:]
    directory = Path(__file__).parent / name
    if directory.exists():
        sys.exit(f"{directory} exists, and a record is never written again")
    directory.mkdir()
    write(directory / "promises.json", promises())
    samples = {name: sample.hex() for name, sample in encoded_samples().items()}
    (directory / "samples.json").write_text(json.dumps(samples, indent=1) + "\n")
    write(directory / "stored.json", store(directory))


if __name__ == "__main__":
    main()
