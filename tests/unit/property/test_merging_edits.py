"""Items of merging values keep their meaning through edits of their classes."""

import enum
from collections import Counter, namedtuple
from dataclasses import dataclass, field, make_dataclass
from random import Random

import pydantic
import pytest

import quorate
from quorate.client.core.merging.replica_data import ReplicaData
from quorate.merging import Bag, Count, Map, Max, Set, Versioned
from quorate.merging.state import State, copy_of
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging import Answer, Delta
from quorate.tree.merging.exchanges import _add, _declare

FORMS = ("tuple", "dataclass", "model")


def record(form, **fields):
    """A frozen class. A field is a type, or a type and its default."""
    pairs = {name: it if type(it) is tuple else (it, ...) for name, it in fields.items()}
    pairs = dict(sorted(pairs.items(), key=lambda each: each[1][1] is not ...))
    if form == "model":
        return pydantic.create_model("Key", __config__={"frozen": True}, **pairs)
    if form == "dataclass":
        listed = [(n, t) if it is ... else (n, t, it) for n, (t, it) in pairs.items()]
        return make_dataclass("Key", listed, frozen=True)
    defaults = [it for _, it in pairs.values() if it is not ...]
    cls = namedtuple("Key", pairs, defaults=defaults)  # noqa: PYI024
    cls.__annotations__ = {name: kind for name, (kind, _) in pairs.items()}
    return cls


class Value:
    """A stored value, which follows a node's rules."""

    def __init__(self, stored=()):
        self.data, self.version = rows.HEAD + rows.encode(dict(sorted(dict(stored).items()))), 0

    def replica(self, annotation):
        data = ReplicaData(State(make_dataclass("One", [("it", annotation)]), "/a"))
        self.version += 1
        data.rename(b"%016x" % self.version)
        return data, data.state.value.it

    def tell(self, data):
        self.version += 1
        data.learn(Answer(self.version, self.data, []))

    def sync(self, data):
        data.collect()
        self.tell(data)
        data.state.require_fields(data.committed)
        document = rows.Document(self.data)
        if not data.joined:
            assert _declare(document, rows.parse(rows.encode(data.state.names.rows)))
        for delta in data.pending:
            _add(document, rows.parse(data.encoded(delta).lines))
        document.put(rows.REPLICA + data.replica, b"%d 0" % data.number)
        self.data = document.data()
        self.tell(data)

    def use(self, annotation, update=lambda _: None):
        data, lattice = self.replica(annotation)
        self.sync(data)
        update(lattice)
        self.sync(data)
        assert copy_of(data.state.cls, "/a", data.committed).it == lattice
        return lattice.so_far()


class Release:
    """A random edit of an earlier release. The meaning of a key is a dict of names and numbers."""

    def __init__(self, rng, form, base, earlier):
        self.members = list(earlier.members if earlier else "ABC")
        self.fields = dict(earlier.fields if earlier else {"kind": ..., "x": ...})
        for _ in range(rng.randrange(1, 3)):
            member, name, edit = rng.choice("ABCDE"), rng.choice("xyz"), rng.randrange(6)
            if edit == 0 and member not in self.members:
                self.members.insert(0, member)
            elif edit == 1 and len(self.members) > 1:
                self.members.remove(rng.choice(self.members))
            elif edit == 2:
                rng.shuffle(self.members)
                self.fields = dict(rng.sample(list(self.fields.items()), len(self.fields)))
            elif edit == 3:
                self.fields.pop(name, None)
            else:
                self.fields[name] = rng.choice([0, 1, ...])
        self.kind = base(f"Kind{rng.randrange(9)}", self.members)
        typed = {n: (self.kind if n == "kind" else int, it) for n, it in self.fields.items()}
        self.cls = record(form, **typed)

    def key(self, meaning, defaults):
        """None if it is foreign here."""
        others = meaning.keys() - self.fields
        if meaning["kind"] not in self.members or self.fields.keys() - meaning:
            return None
        if any(meaning[name] != defaults.get(name) for name in others):
            return None
        return self.cls(
            **{n: meaning[n] for n in self.fields} | {"kind": self.kind[meaning["kind"]]}
        )


@pytest.mark.parametrize("block", range(100))
def test_counts_keep_their_keys_through_random_edits(block):
    """Releases run side by side, and add before they have joined. Foreign keys stay apart."""
    for seed in range(block * 10, block * 10 + 10):
        run_history(seed)


def run_history(seed):
    rng, value, running, added, defaults = Random(seed), Value(), [], [], {}
    form, base = FORMS[seed % 3], rng.choice([enum.Enum, enum.IntEnum, enum.StrEnum, enum.Flag])
    for _ in range(5):
        new = Release(rng, form, base, rng.choice(running)[0] if running else None)
        running.append((new, *value.replica(Bag[new.cls])))
        defaults = {name: it for name, it in new.fields.items() if it is not ...} | defaults
        for release, data, bag in rng.sample(running, len(running)):
            meaning = {name: rng.randrange(2) for name in release.fields}
            meaning["kind"] = rng.choice(release.members)
            added.append((meaning, rng.randrange(1, 1_000)))
            bag.add(release.key(meaning, {}), added[-1][1])
            value.sync(data)
        for release, data, bag in running:
            value.tell(data)
            known, foreign = Counter(), Counter()
            for meaning, times in added:
                if (key := release.key(defaults | meaning, defaults)) is not None:
                    known[key] += times
                else:
                    foreign[frozenset((defaults | meaning).items())] += times
            for shown in (bag.so_far(), copy_of(data.state.cls, "/a", data.committed).it.so_far()):
                assert {key: shown.pop(key, 0) for key in known} == known, seed
                assert sorted(shown.values()) == sorted(foreign.values()), seed
                assert release.cls not in map(type, shown), seed


Old = enum.IntEnum("Kind", "CHARGE REFUND")
New = enum.IntEnum("Kind", "HOLD CHARGE REFUND")


@pytest.mark.parametrize(
    ("annotation", "make"),
    [
        (lambda k: list[k | None], lambda k: [k.REFUND, None]),
        (lambda k: list[k | str], lambda k: [k.REFUND, "2"]),
        (lambda k: tuple[int, frozenset[k]], lambda k: (2, frozenset({k.CHARGE, k.REFUND}))),
        (lambda k: list[k | dict[str, k]], lambda k: [k.CHARGE, {"a": k.REFUND}]),
        (lambda k: dict[str, k], lambda k: {"$member": k.CHARGE, "1": k.REFUND}),
    ],
)
@pytest.mark.parametrize(("first", "second"), [(Old, New), (New, Old)])
def test_members_in_containers_keep_their_meaning(annotation, make, first, second):
    """In a register below a key, whichever release has made the table."""
    value = Value()
    value.use(Map[Old, Versioned[annotation(Old)]])
    value.use(
        Map[first, Versioned[annotation(first)]], lambda m: m[first.REFUND].write(make(first))
    )
    found = value.use(Map[second, Versioned[annotation(second)]])
    assert repr(found) == repr({second.REFUND: [make(second)]})


def test_members_as_keys_of_a_dict_keep_their_meaning():
    """A new member has taken the value of an old one."""
    value, old = Value(), enum.StrEnum("Plan", {"FREE": "a"})
    new = enum.StrEnum("Plan", {"PAID": "a", "FREE": "b"})
    value.use(Versioned[dict[old, int]], lambda it: it.write({old.FREE: 1}))
    assert value.use(Versioned[dict[new, int]]) == [{new.FREE: 1}]


@dataclass
class OldTree:
    kind: Old = Old.CHARGE
    below: list["OldTree"] = field(default_factory=list)


@dataclass
class NewTree:
    below: list["NewTree"] = field(default_factory=list)
    kind: New = New.HOLD


def test_a_class_may_contain_itself():
    """Its table is finite."""
    value = Value()
    value.use(Versioned[OldTree], lambda it: it.write(OldTree(Old.REFUND, [OldTree()])))
    assert value.use(Versioned[NewTree]) == [NewTree([NewTree([], New.CHARGE)], New.REFUND)]


def test_an_item_too_deep_to_translate_is_refused():
    """The deepest one that is taken arrives."""
    value, tree = Value(), NewTree()
    value.use(Versioned[OldTree])
    for _ in range(99):
        tree = NewTree([tree])
    data, register = value.replica(Versioned[NewTree])
    register.write(tree)
    value.sync(data)
    assert value.use(Versioned[NewTree]) == [tree]
    with pytest.raises(quorate.UsageError, match="levels deep"):
        register.write(NewTree([tree]))


def test_a_relayed_delta_waits_for_the_names_of_its_replica():
    """It counts once this replica has the version at which the other has joined."""
    value = Value()
    data, bag = value.replica(Bag[New])
    value.use(Bag[Old])
    delta = Delta(b"%016x" % 2, value.version, 1, 1, b'sum ["it",2]\t5\n')
    data.learn(Answer(1, rows.HEAD, [delta]))
    assert bag.so_far() == {}
    data.learn(Answer(value.version, value.data, [delta]))
    assert bag.so_far() == {New.REFUND: 5}


def test_a_foreign_key_shows_its_name_and_takes_updates():
    """They arrive at the member that it stands for."""
    value, foreign = Value(), (("$member", "HOLD"),)
    value.use(Bag[New], lambda it: it.add(New.HOLD))
    assert value.use(Bag[Old], lambda it: it.add(foreign)) == {foreign: 2}
    assert value.use(Bag[New]) == {New.HOLD: 2}


def test_an_alias_renames_a_member_and_drops_gives_up_a_field():
    """Without drops, a class whose fields all have defaults does not mistake the item."""
    value, renamed = Value(), enum.Enum("Kind", {"REPAY": "repay", "REFUND": "repay"})
    old = record("dataclass", kind=Old, shop=int)
    new = record("dataclass", kind=(renamed, renamed.REPAY))
    value.use(Bag[old], lambda it: [it.add(old(Old.REFUND, shop)) for shop in (1, 2)])
    assert list(map(type, value.use(Bag[new]))) == [tuple, tuple]
    assert value.use(Bag[quorate.drops("shop")(new)], lambda it: it.add(new())) == {new(): 3}
    assert list(value.use(Bag[old]).values()) == [1, 1, 1]


def test_a_write_replaces_the_siblings_in_both_rows_of_a_key():
    """Their writers have left, so the node keeps no note that they are replaced."""
    key = record("dataclass", x=int, y=(int, 0))
    value = Value(
        {
            b'versions ["it",{"x":1}]': b"a" * 16 + b":1:5",
            b'versions ["it",{"x":1,"y":0}]': b"b" * 16 + b":1:6",
        }
    )
    assert value.use(Map[key, Versioned[int]]) == {key(1): [5, 6]}
    assert value.use(Map[key, Versioned[int]], lambda it: it[key(1)].write(7)) == {key(1): [7]}


@pytest.mark.parametrize("form", FORMS)
def test_a_key_of_a_full_value_goes_on_after_an_edit(form):
    """It needs no second row."""
    value, old, new = Value(), record(form, x=int), record(form, x=int, y=(int, 0))
    value.use(Bag[old], lambda it: it.add(old(x=1)))
    value = Value(rows.parse_whole(value.data) | {rows.FULL: b"1"})
    value.version = 100
    assert value.use(Bag[new], lambda it: it.add(new(x=1))) == {new(x=1): 2}


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (Max[Old], Max[New], "HOLD has another rank in it/0"),
        (Max[record("tuple", x=int, y=int)], Max[record("tuple", y=int, x=int)], "y has another"),
        (Set[tuple[Old, int]], Set[record("tuple", k=Old, n=int)], "it/0 is of another type"),
    ],
)
def test_an_edit_without_a_translation_is_refused_by_name(old, new, reason):
    """Nodes order the items of a Max by their codes and positions."""
    value = Value()
    value.use(old)
    with pytest.raises(quorate.InvalidClass, match=reason):
        value.use(new)


def test_an_ordered_enum_may_gain_a_last_member():
    """The others keep their ranks."""
    value, more = Value(), enum.IntEnum("Kind", "CHARGE REFUND HOLD")
    value.use(Max[Old], lambda it: it.offer(Old.REFUND))
    assert value.use(Max[more]) is more.REFUND
    assert value.use(Max[more], lambda it: it.offer(more.HOLD)) is more.HOLD


def test_plain_keys_have_no_table():
    """Their rows are as they always were."""
    value = Value()
    value.use(Map[str, Map[int, Count]], lambda it: it["a"][1].add())
    assert value.data.splitlines()[2:] == [b'sum ["it","a",1]\t1']
