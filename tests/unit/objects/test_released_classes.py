"""The package has the shipped classes as releases ran them, and finds them by fingerprint."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate import objects
from quorate.migration import released_classes as released
from quorate.migration.level1.classes import fingerprints_of
from quorate.migration.released_classes import Origin, find_for_offered, find_released
from quorate.objects.classes import register
from quorate.objects.own_files import OwnFile
from support.projects import imported

# What the releases themselves compute: 7f81bcd at feature level 1, and 0.2.0 at level 2.
FINGERPRINTS = [
    ("blocking.Barrier", 0x1F884D51E7B9F38E, 0x00EF53E1E730911A),
    ("blocking.BoundedSemaphore", 0x5E3312F6D3C757CB, 0x0D8D3717C8A7D107),
    ("blocking.Condition", 0x0E49B8F720C12100, 0x03110F39542EC679),
    ("blocking.Lock", 0x7BA2C78FA0CA1286, 0x0A12D9B74903D545),
    ("blocking.RLock", 0x72C8D76CA9DFA78A, 0x1D3501F03503C3AC),
    ("shipped.counter.Counter", 0x3EA9744A475034D4, 0x2BC66D50218FA9F4),
    ("shipped.key_value.KeyValue", 0x7877308502220E4B, 0x66B8EEFA28DBA961),
    ("shipped.priority_lock.PriorityLock", 0x6707FBDE92EB3616, 0x3BF0160434120FBE),
    ("shipped.queue.Queue", 0x46EB576686E49705, 0x02A2B43C303F4352),
    ("shipped.rate_limiter.RateLimiter", 0x4EF37E05C629FB7C, 0x4759181199580915),
    ("shipped.semaphore.Semaphore", 0x4F0D0837003AF70F, 0x13857E31CDB42245),
    # 0.3.0 has another docstring in blocking.py, which the fingerprint of level 1 ignores.
    ("blocking.Barrier", 0x1F884D51E7B9F38E, 0x68759F82312A0943),
    ("blocking.BoundedSemaphore", 0x5E3312F6D3C757CB, 0x62CB61371FB21C7F),
    ("blocking.Condition", 0x0E49B8F720C12100, 0x773B2216C3F7518A),
    ("blocking.Lock", 0x7BA2C78FA0CA1286, 0x74DCC5DA12745614),
    ("blocking.RLock", 0x72C8D76CA9DFA78A, 0x5F5E5883262C145E),
]
SUBCLASS = """
from quorate.objects import command, shipped

STEP = 1

class Hits(shipped.Counter):
    @command
    def hit(self) -> int:
        return self.add(STEP)
"""


@pytest.mark.parametrize(("path", "level_1", "level_2"), FINGERPRINTS)
def test_a_released_class_keeps_its_fingerprints(path: str, level_1: int, level_2: int) -> None:
    """It is found under both, whatever has become of its file, and under no other."""
    module, _, name = f"quorate.objects.{path}".rpartition(".")
    origin = Origin(name, (OwnFile(module, "edited.py", b"", is_package=False),), ())
    assert find_released(origin, level_2).fingerprint == level_2
    assert find_released(origin, level_1).level1.fingerprint == level_1
    assert find_released(origin, level_2 + 1) is None


def test_the_shipped_classes_have_the_bytes_of_the_last_release() -> None:
    """Logs replay with these texts. An edit goes into ``migration/released/`` with its release."""
    *_, last = released._releases()
    folder = Path(objects.__file__).parent
    files = {folder / "blocking.py", *folder.glob("shipped/*.py")} - {
        folder / "shipped/__init__.py"
    }
    present = {str(file): file.read_bytes().replace(b"\r\n", b"\n") for file in files}
    assert present == {each.path: each.text for each in last.values()}


@pytest.mark.long
def test_a_subclass_is_found_with_the_files_of_each_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A release has only the files that it changed, and a constant keeps the program's value."""
    with imported(tmp_path, {"hits.py": SUBCLASS}, "hits:Hits") as cls:
        cls.hit.__globals__["STEP"] = 7
        then = register(cls)
        numbers = [then.fingerprint, *fingerprints_of(then)]
    own, counter, refusals = then.code.files
    for name, text in {
        "0.9.0/shipped/counter": counter.text,
        "0.9.0/shipped/refusals": b"raise ImportError",
        "0.10.0/shipped/refusals": refusals.text,
        "0.11.0/shipped/counter": counter.text.replace(b"+= amount", b"-= amount"),
    }.items():
        (path := tmp_path / "released" / f"{name}.py.txt").parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text)
    monkeypatch.setattr(released, "FOLDER", tmp_path / "released")
    files = (own, counter._replace(text=b""))
    origin = Origin("Hits", files, tuple(then.code.constants.items()))
    assert [find_released(origin, number).cls().hit() for number in numbers] == [7, 7]
    assert find_for_offered([then], b"Hits", then.fingerprint + 1) is None
