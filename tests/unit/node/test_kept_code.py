"""The folder ``code``: versions outlive edits, damage is named, and the stamp notices changes."""

import asyncio
import stat
import sys
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.errors import ClassMissing, InvalidClass
from quorate.node.objects import versions
from quorate.node.objects.kept_code import KeptCode
from quorate.node.settings.object_settings import check_sources
from quorate.objects.classes import ObjectClass, register
from quorate.objects.shipped import Queue
from quorate.storage.identity import refuse_foreign
from support.projects import imported
from support.shop import StockV2

PYTHON = f"Python {sys.version_info.major}.{sys.version_info.minor}"
TEXT = """
import pathlib, time, msgspec
{top}

class Till:
    def price(self) -> float:
        return {price}
"""


def till(root: Path, price: object, top: str = "") -> ObjectClass:
    with imported(root, {"till.py": TEXT.format(price=price, top=top)}, "till:Till") as cls:
        kind = register(cls, is_checked=False)
        _ = kind.level1  # needs the module
        return kind


def start(data: Path, *offered: ObjectClass, is_program: bool = False) -> KeptCode:
    data.mkdir(exist_ok=True)
    return KeptCode(data, offered, is_program=is_program, is_new=False)


def tidy(code: KeptCode, *, has_left: bool = True, is_serving: bool = True) -> None:
    server: Any = SimpleNamespace(
        has_left_environment=lambda: has_left, is_serving=lambda: is_serving
    )

    async def run() -> None:
        code.start(server)
        code.stop(server)

    asyncio.run(run())


@pytest.mark.long
def test_an_earlier_text_is_found_under_each_of_its_numbers(tmp_path: Path) -> None:
    """Those of both feature levels and of the classes that it upgrades; files are private."""
    data, kinds = tmp_path / "data", [till(tmp_path, 1), register(StockV2), register(Queue)]
    start(data, *kinds)
    code = start(data, till(tmp_path, 2))
    assert code.names == ("Queue", "Stock", "Till")
    for kind in kinds:
        for number in kind.fingerprints():
            kept = code.find(kind.name.encode(), number)
            assert kept is not None
            assert kept.cls is not kind.cls
            assert kept.fingerprints() == kind.fingerprints()
            assert kept.layout.shape == kind.layout.shape
    assert code.find(b"Till", kinds[0].fingerprint).cls().price() == 1
    assert code.find(b"Stock", kinds[0].fingerprint) is None
    modes = {stat.S_IMODE(each.stat().st_mode) for each in data.rglob("*")}
    assert modes == {0o700, 0o600}
    refuse_foreign([each.name for each in data.iterdir()])


def test_a_damaged_text_is_never_run_and_is_repaired_by_an_offer(tmp_path: Path) -> None:
    """The error names the file and the way on."""
    data, kind = tmp_path / "data", till(tmp_path, 1)
    start(data, kind)
    (text,) = data.glob("code/*.py")
    text.write_text(text.read_text().replace("return 1", "return 7"))
    with pytest.raises(ClassMissing, match=r"Till-\w+\.json, but .* damaged .* another member"):
        start(data).find(b"Till", kind.fingerprint)
    assert start(data, kind).find(b"Till", kind.fingerprint).cls().price() == 1


def test_a_failed_import_matters_only_if_the_class_needs_that_part(tmp_path: Path) -> None:
    """Then the error has the cause and the line. The value is no data, so it is not kept."""
    (tmp_path / "price").write_text("3")
    top = "PRICE = pathlib.Path(__file__).with_name('price').read_text().upper"
    data, without, needing = tmp_path / "data", till(tmp_path, 1, top), till(tmp_path, "PRICE", top)
    start(data, without)
    start(data, needing)
    (tmp_path / "price").unlink()
    assert start(data).find(b"Till", without.fingerprint).cls().price() == 1
    with pytest.raises(ClassMissing, match=r"FileNotFoundError.*till\.py@\w+:3\)\. Put back"):
        start(data).find(b"Till", needing.fingerprint)


def test_the_module_of_a_program_is_not_run_again_by_any_node(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A class in a function is not found at all."""

    class Local:
        def get(self) -> int:
            return 1

    data, kind = tmp_path / "data", till(tmp_path, 1, "print('ran')")
    start(data, kind, register(Local), is_program=True)
    assert start(data).find(b"Till", kind.fingerprint) is not None
    assert capsys.readouterr().out == "ran\n"
    assert start(data).find(b"Local", register(Local).fingerprint) is None


def test_the_versions_used_longest_ago_go_once_the_node_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until then, the log may still ask for any of them."""
    monkeypatch.setattr(versions, "VERSIONS_MAX", 2)
    data, kinds = tmp_path / "data", [till(tmp_path, price) for price in range(4)]
    for kind in kinds:
        tidy(code := start(data, kind), is_serving=False)
    assert code.find(b"Till", kinds[0].fingerprint) is not None
    tidy(code)
    found = [start(data).find(b"Till", kind.fingerprint) is not None for kind in kinds]
    assert found == [True, False, False, True]
    assert len([*data.glob("code/*.py")]) == 2


def test_no_version_is_removed_beside_a_log_archive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A rewind may ask for any of them."""
    monkeypatch.setattr(versions, "VERSIONS_MAX", 1)
    data, kinds = tmp_path / "data", [till(tmp_path, price) for price in range(2)]
    start(data, kinds[0])
    tidy(KeptCode(data, kinds[1:], is_program=False, is_new=False, keeps_all=True))
    assert start(data).find(b"Till", kinds[0].fingerprint) is not None


def test_kept_code_is_found_by_its_fingerprint_of_level_1(tmp_path: Path) -> None:
    """Its file does not list that number, so only a search for level 1 imports it to compare."""
    data, old, new = tmp_path / "data", till(tmp_path, 1), till(tmp_path, 2)
    start(data, old)
    code, number = start(data, new), old.level1.fingerprint
    assert code.find(b"Till", number) is None
    assert code.find(b"Till", number, is_level_1=True).fingerprint == old.fingerprint
    assert code.find(b"Till", number + 1, is_level_1=True) is None


def test_findings_refuse_only_a_text_that_is_not_kept(tmp_path: Path) -> None:
    """A stricter check does not lock a node out of its data."""
    data, kind = tmp_path / "data", till(tmp_path, "time.sleep(1)")
    with pytest.raises(InvalidClass, match="NotYet"):
        check_sources((kind,), data)
    start(data, kind)
    check_sources((kind,), data)
    with pytest.raises(InvalidClass):
        check_sources((till(tmp_path, "time.sleep(2)"),), data)


def test_the_stamp_names_what_has_changed_until_the_server_has_left_it(tmp_path: Path) -> None:
    """A library that is new in the code is no change, and nor is anything without a stamp."""
    data, kind = tmp_path / "data", till(tmp_path, 1)
    stamp, present = data / "code/environment", f"{PYTHON}\nmsgspec {metadata.version('msgspec')}\n"
    start(data, register(Queue))
    assert (start(data, kind).earlier_environment, stamp.read_text()) == ("", present)
    stamp.write_text("Python 3.10\nmsgspec 0.1\n")
    tidy(start(data, kind), has_left=False)
    code = start(data, kind)
    assert code.earlier_environment == "Python 3.10, msgspec 0.1"
    tidy(code, is_serving=False)
    assert stamp.read_text() == present
    stamp.unlink()
    assert start(data, kind).earlier_environment == ""
