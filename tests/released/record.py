#!/usr/bin/env python3
"""Records what a release offers to programs, and the data that it stores.

    .venv/bin/python tests/released/record.py COMMIT

writes ``tests/released/COMMIT/``; COMMIT is the commit that is checked out. Run it once for a
release, and after a format has changed. An existing record is never written again, because users
have programs and data like it.

    promises.json       what programs rely on (offered.py, answers.py, group_answers.py)
    samples.json        messages between nodes and stored forms, hex by name (samples.py, forms.py)
    *.zip               data directories, and a backup (stored.py)
    stored.json         what must be found in them
    objects/            the same for replicated objects (stored_objects.py)
    application/        the same for groups, actors, jobs and merging values (stored_application.py)
    killed/             single nodes that were killed where a replay is hard (stored_killed.py)
"""

import json
import logging
import os
import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
os.environ["QUORATE_PURE"] = "1"  # compiled functions have no signatures

from released.answers import answers
from released.group_answers import group_answers
from released.offered import offered
from released.samples import encoded_samples
from released.stored import store
from released.stored_application import store_application
from released.stored_killed import store_killed
from released.stored_objects import store_objects

_INTERNAL = re.compile(
    r"Hold\.(engine|contender)$|\.atexit$|Member\.node_id$"
    r"|beat\.Scheduler\.|learn\.carts\.\w+\."
    r"|rules\.\w+\.operators$|ScenarioOptions\.(leases|once|append_bytes_max|is_aimed)$"
    r"|campaigns\.(Failure|Outcome)\.(?!seed$|digest$)"
)
"""Members without an underscore that the manual does not show, and that may therefore change."""

_SHOWN_FIELDS = re.compile(r"Counter\.value$|Item\.\w+$|Job\.(id|data|attempt|receipt)$")
"""Of the classes in ``quorate.objects``; their other fields are not promised."""

_NO_CONSTRUCTOR = re.compile(r"\.(Run|ThisCall|Verdict|campaigns\.[A-Z]\w+)$")
"""Records whose fields the manual names, but not in an order."""


def promises() -> dict[str, Any]:
    """What this release offers to programs."""
    found = offered()
    with TemporaryDirectory() as one, TemporaryDirectory() as other:
        found["answers"] = answers(Path(one)) | group_answers(Path(other))
    return found | {"names": documented(found["names"])}


def documented(names: dict[str, Any]) -> dict[str, Any]:
    """The names that the manual shows, or leaves to ``help()``."""

    def is_promised(path: str) -> bool:
        is_member = path.rpartition(".")[0] in names
        if is_member and path.startswith("quorate.objects.") and "call" not in names[path]:
            return bool(_SHOWN_FIELDS.search(path))
        return not _INTERNAL.search(path)

    for path in filter(_NO_CONSTRUCTOR.search, names):
        names[path].pop("call", None)
    return {path: facts for path, facts in names.items() if is_promised(path)}


def write(path: Path, found: dict[str, Any]) -> None:
    """Write JSON with one line for each entry of each part."""
    parts = []
    for name, part in found.items():
        lines = ",\n".join(f"{json.dumps(key)}: {json.dumps(part[key])}" for key in part)
        parts.append(f"{json.dumps(name)}: {{\n{lines}\n}}")
    path.write_text("{\n" + ",\n".join(parts) + "\n}\n", encoding="utf-8")


def main() -> None:
    """Record the release named on the command line."""
    logging.disable()  # some of the stored work fails on purpose
    (name,) = sys.argv[1:]
    directory = Path(__file__).parent / name
    if (directory / "promises.json").exists():
        sys.exit(f"{directory} is recorded, and a record is never written again")
    directory.mkdir(exist_ok=True)  # the programs may have come first
    write(directory / "promises.json", promises())
    samples = {name: sample.hex() for name, sample in encoded_samples().items()}
    (directory / "samples.json").write_text(json.dumps(samples, indent=1) + "\n")
    write(directory / "stored.json", store(directory))
    (directory / "objects").mkdir()
    write(directory / "objects" / "expected.json", store_objects(directory / "objects"))
    (directory / "application").mkdir()
    store_application(directory / "application")
    store_killed(name, [])


if __name__ == "__main__":
    main()
