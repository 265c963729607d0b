"""What Python 3.15 adds passes neither the checks, the meter nor the stored code."""

from __future__ import annotations

from textwrap import dedent

import pytest

from quorate import merging
from quorate.errors import CallFailed, InvalidClass
from quorate.merging.lattices import shape_of
from quorate.objects.classes import register
from quorate.objects.kept.importing import import_class
from support.object_replicas import Replicas
from support.projects import imported

HELPERS = """
    import os
    FEE = int(os.environ.get("FEE", 1))
    def spin(turns):
        while turns:
            turns -= 1
        return FEE
"""


def shop(tmp_path, head, body):
    text = f"""
from dataclasses import dataclass, field
{dedent(head)}
@dataclass
class Shop:
    tags: list[str] = field(default_factory=list)
    def go(self, n: int):
        {body}
"""
    files = {"new_shop.py": text, "parts/__init__.py": "", "parts/fees.py": HELPERS}
    return imported(tmp_path, files, "new_shop:Shop")


@pytest.mark.parametrize(
    ("head", "body"),
    [
        ("from parts import fees\nBY = frozendict(a=fees.spin)", "return BY['a'](n)"),
        ("", "rows = dict.fromkeys(range(50_000)); return len({**rows for _ in range(300)})"),
        ("", "bytearray().resize(30 * n)"),
        ("__lazy_modules__ = ['parts.fees']\nfrom parts.fees import spin", "return spin(n)"),
    ],
)
def test_work_is_metered(tmp_path, head, body):
    """Each of these would otherwise run to its end, for almost no steps."""
    with shop(tmp_path, head, body) as cls, pytest.raises(CallFailed, match="more steps"):
        Replicas(cls).call("go", 10_000_000)


def test_objects_do_not_share_a_list_from_a_frozendict(tmp_path):
    """Each gets its own copy, as from a dict."""
    body = "self.tags = self.tags or START['tags']; self.tags += 'x' * n; return self.tags"
    with shop(tmp_path, "START = frozendict(tags=['new'])", body) as cls:
        replicas = Replicas(cls)
        for path in ("/a", "/b"):
            replicas.call("go", 0, path=path)
            assert replicas.call("go", 1, path=path) == ["new", "x"]


def test_stored_code_keeps_the_value_of_a_frozendict(tmp_path, monkeypatch):
    """The old code gets the old value, and as a frozendict."""
    head = "import os\nFEES = frozendict(eur=os.environ.get('FEE', '1'))"
    with shop(tmp_path, head, "return [FEES['eur'], isinstance(FEES, dict)]") as cls:
        code = register(cls).code
        monkeypatch.setenv("FEE", "2")
        copy = import_class("Shop", code.files, code.constants, is_program=False)
        assert Replicas(copy).call("go", 0) == ["1", False]


def test_the_fingerprint_of_a_nested_frozendict_does_not_depend_on_the_order_of_a_set(tmp_path):
    """It differs between processes, so a node could not load its own code after a restart."""
    head = "import os\nROLES = (frozendict(a=frozenset(map(int, os.environ['IDS'].split()))),)"
    found = set()
    for ids in ("0 8", "8 0"):  # they collide, so the first one comes first
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("IDS", ids)
            with shop(tmp_path, head, "return n in ROLES[0]['a']") as cls:
                found.add(register(cls).fingerprint)
    assert len(found) == 1


def test_a_lazy_import_of_a_missing_library_is_refused(tmp_path):
    """A stored copy would import it at once."""
    with (
        shop(tmp_path, "lazy import not_installed", "pass") as cls,
        pytest.raises(InvalidClass, match=r"lazy import .* fails: .*not_installed"),
    ):
        register(cls)


def test_a_merging_field_may_have_the_type_of_an_alias():
    """Also a generic one, whose parameters have another order."""
    type Total = merging.Count
    type By[V, K] = merging.Map[K, V]
    assert str(shape_of(By[Total, str], "by")) == "Map[Count]"


def test_a_lazily_imported_library_is_checked(tmp_path):
    """The check sees the module, although no call has used it yet."""
    with (
        shop(tmp_path, "lazy import glob", "return glob.glob('*')") as cls,
        pytest.raises(InvalidClass, match=r"glob\.glob uses the machine"),
    ):
        register(cls)


@pytest.mark.parametrize("head", ["lazy import parts.fees", "lazy from parts.fees import FEE"])
def test_a_lazy_import_of_an_own_module_is_refused(tmp_path, head):
    """The error names the line."""
    with (
        shop(tmp_path, head, "pass") as cls,
        pytest.raises(InvalidClass, match=r"new_shop\.py:3 .* remove `lazy`"),
    ):
        register(cls)


@pytest.mark.parametrize(
    ("statement", "name"),
    [("import parts.fees", "parts.fees"), ("from parts import fees", "fees")],
)
def test_stored_code_keeps_the_constants_of_lazy_modules(tmp_path, monkeypatch, statement, name):
    """``__lazy_modules__`` and ``-X lazy_imports=all`` make plain imports lazy."""
    head = f"__lazy_modules__ = ['parts', 'parts.fees']\n{statement}"
    with shop(tmp_path, head, f"return {name}.spin(n)") as cls:
        kind = register(cls)
        assert list(kind.code.constants) == ["parts.fees:FEE"]
        monkeypatch.setenv("FEE", "2")
        monkeypatch.setattr("parts.fees.FEE", 2)
        copy = import_class("Shop", kind.code.files, kind.code.constants, is_program=False)
        assert register(copy, is_checked=False).fingerprint == kind.fingerprint
        assert Replicas(copy).call("go", 1) == 1
