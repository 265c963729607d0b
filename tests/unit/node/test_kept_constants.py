"""The values that a class names are part of its version, and a kept copy gets them back."""

import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest

from quorate.errors import ClassMissing
from quorate.node.objects.kept_code import KeptCode
from quorate.objects.classes import ObjectClass, register
from support.projects import imported

HEAD = """
import dataclasses, enum, functools, logging, pathlib, re, types
def read():
    return int(pathlib.Path(__file__).with_name("rate").read_text())
"""
FILES = {"settings.py": HEAD + "RATE = read()", "deep/er/rules.py": "from settings import RATE"}
FROZEN = "@dataclasses.dataclass(frozen=True)\nclass C:\n    rate: int\n"
OPAQUE = "S = types.SimpleNamespace(rate=read())"


def till(root: Path, rate: int, top: str, price: str, body: str = "") -> ObjectClass:
    text = f"{HEAD}{top}\n@dataclasses.dataclass\nclass Till:\n    {body}\n"
    text += f"    def price(self) -> int:\n        return {price}\n"
    with imported(root, {**FILES, "till.py": text, "rate": str(rate)}, "till:Till") as cls:
        kind = register(cls, is_checked=False)
        kind.fingerprints()  # needs the module
        return kind


def kept(root: Path, kind: ObjectClass, *, is_program: bool = False) -> ObjectClass:
    (root / "data").mkdir(exist_ok=True)
    code = KeptCode(root / "data", [kind], is_program=is_program, is_new=False)
    found = code.find(b"Till", kind.fingerprint)
    assert found is not None
    return found


@pytest.mark.sampled
@pytest.mark.parametrize("is_program", [False, True])
@pytest.mark.parametrize(
    "parts",
    [
        ("RATE = read()", "RATE"),
        ("BASE = read()\nRATE = BASE * 1", "RATE"),
        ("RATE = 0\nRATE += read()", "self.rate", "rate: int = RATE"),
        (
            "RATE = read()",
            "self.rate[0]",
            "rate: list = dataclasses.field(default_factory=lambda: [RATE])",
        ),
        ("RATE = read()\nif __name__ == '__main__':\n    RATE = 9", "self.rate", "rate = RATE"),
        ("RATE = read()\ndef get(rate=RATE):\n    return rate", "get()"),
        ("RATE = read()\n@functools.cache\ndef get():\n    return RATE", "get()"),
        ("RATE = read()\nRULES = {'a': lambda: RATE}", "RULES['a']()"),
        ("RATES = []\nRATES.append(read())", "self.rate", "rate = sum(RATES)"),
        ("with open(__file__) as file:\n    RATES = {'a': {read()}}", "min(RATES['a'])"),
        (FROZEN + "CONFIG = C(read())", "CONFIG.rate"),
        ("class E(enum.Enum):\n    A = 1\n    B = 2\nMODE = E(read())", "MODE.value"),
        ("import http\nSTATUS = http.HTTPStatus(421 + read())", "STATUS - 421"),
        ("import settings", "settings.RATE"),
        ("from settings import RATE", "RATE"),
        ("import deep.er.rules", "deep.er.rules.RATE"),
    ],
)
def test_a_changed_value_is_another_version_and_is_put_back(
    tmp_path: Path, parts: tuple[str, ...], is_program: bool
) -> None:
    """Also if the file that it came from is gone."""
    old = till(tmp_path, 1, *parts)
    assert till(tmp_path, 1, *parts).fingerprint == old.fingerprint
    assert till(tmp_path, 2, *parts).fingerprint != old.fingerprint
    for _ in range(2):
        copy = kept(tmp_path, old, is_program=is_program)
        assert (copy.cls().price(), copy.fingerprint) == (1, old.fingerprint)
        (tmp_path / "rate").unlink(missing_ok=True)


@pytest.mark.parametrize("value", ["S.rate", "dataclasses.field(default=S.rate)"])
def test_a_class_attribute_is_kept_whatever_it_is_computed_from(tmp_path: Path, value: str) -> None:
    """Here from an object that cannot be encoded."""
    old, new = (till(tmp_path, n, OPAQUE, "self.rate", f"rate: int = {value}") for n in (1, 2))
    assert old.fingerprint != new.fingerprint
    assert kept(tmp_path, old).cls().price() == 1


def test_other_values_are_neither_compared_nor_stored(tmp_path: Path) -> None:
    """Those that the class does not name, and those that are no data."""
    top = "SECRET = f'{read()}'\nLOG = logging.getLogger(SECRET)\nWORD = re.compile(SECRET)"
    old, new = (till(tmp_path, rate, top, "len([LOG, WORD, __file__])") for rate in (1, 2))
    assert (old.fingerprint, old.code.constants) == (new.fingerprint, {})


@pytest.mark.parametrize(
    ("name", "top", "price"),
    [
        ("RATES", "class Rates(dict): ...\nRATES = Rates(a=read())", "RATES['a']"),
        ("get", OPAQUE + "\ndef get(rate=S.rate):\n    return rate", "get()"),
    ],
)
def test_a_value_that_cannot_be_put_back_is_named(
    tmp_path: Path, name: str, top: str, price: str
) -> None:
    """The class is not run with another value."""
    old = till(tmp_path, 1, top, price)
    assert kept(tmp_path, old).cls().price() == 1
    (tmp_path / "rate").write_text("2")
    with pytest.raises(ClassMissing, match=rf"till:{name}.* has another value .* Restore"):
        kept(tmp_path, old)


def test_a_damaged_value_is_never_used(tmp_path: Path) -> None:
    """The name of the version's file covers it."""
    old, new = (till(tmp_path, rate, "RATE = read()", "RATE") for rate in (1, 2))
    kept(tmp_path, old)
    (file,) = tmp_path.glob("data/code/*.json")
    values = (kind.code.constants["till:RATE"].hex() for kind in (old, new))
    file.write_text(file.read_text().replace(*values))
    code = KeptCode(tmp_path / "data", [], is_program=False, is_new=False)
    with pytest.raises(ClassMissing, match="damaged"):
        code.find(b"Till", old.fingerprint)


def test_a_program_and_its_module_agree_under_any_hash_seed(tmp_path: Path) -> None:
    """Sets are ordered, and classes are named by their files."""
    text = """
        import dataclasses
        from quorate.objects.classes import register
        @dataclasses.dataclass(frozen=True)
        class Tag:
            name: str
        TAGS = {*map(Tag, "abcdefgh"), *"abcdefgh"}
        class Till:
            def count(self):
                return len(TAGS)
        print(register(Till).fingerprint, *register(Till).code.constants)
    """
    (tmp_path / "app.py").write_text(dedent(text))
    path = ":".join(sys.path)
    first, second = (
        subprocess.check_output(
            [sys.executable, *how], cwd=tmp_path, env={"PYTHONHASHSEED": seed, "PYTHONPATH": path}
        )
        for seed, how in (("1", ["app.py"]), ("2", ["-c", "import app"]))
    )
    assert first == second
    assert first.endswith(b" app:TAGS\n")
