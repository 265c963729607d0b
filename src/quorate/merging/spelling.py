"""Translates an item's JSON between the codes of a table (``names.py``) and its *named form*.

    2           {"$member": "REFUND"}       {"$code": 2} if the table lacks it
    5           {"$bit": ["READ", "RUN"]}   with numbers for bits that the table lacks
    [7, "eu"]   {"$tuple": {"shop": 7, "zone": "eu"}}
    {"shop": 7} {"$fields": {"shop": 7, "zone": "eu"}}

Invariant: what a table cannot spell stays in the named form, so it is neither lost nor mistaken.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

Table: TypeAlias = dict[tuple[str, str], dict[Any, Any]]

_MARKS: Final = ("$member", "$code", "$bit", "$tuple", "$fields")


@dataclass
class Spelling:
    """A table, and what this process's classes say about reading it.

    Attributes:
        stored: the value's table; it is ``table`` itself unless that describes the classes.
        plain: the places whose annotation has no names; their JSON is taken as it is.
        aliases: by place and any name of a member, its present name.
        dropped: the places that ``@quorate.drops`` gives up.
    """

    table: Table = field(default_factory=dict)
    stored: Table = field(default_factory=dict)
    plain: set[str] = field(default_factory=set)
    aliases: dict[tuple[str, str], str] = field(default_factory=dict)
    dropped: set[str] = field(default_factory=set)

    def current(self, place: str, name: str) -> str:
        """The present name of a member."""
        return self.aliases.get((place, name), name)

    def named(self, item: Any, place: str) -> Any:
        """The named form of an item, of which parts may be in that form already."""
        forms = self._facts(place, "is")
        if not forms or place in self.plain:
            return item
        mark, body = self._marked(item, place)
        if not mark and type(item) in (int, str) and "scalar" in forms:
            codes = self._facts(place, forms["scalar"])
            if forms["scalar"] == "bit" and type(item) is int and item >= 0:
                bits = [1 << at for at in range(item.bit_length()) if item >> at & 1]
                mark, body = "$bit", [codes.get(bit, bit) for bit in bits]
            else:
                mark, body = ("$member", codes[item]) if item in codes else ("$code", item)
        elif type(item) is list and (home := self._home(place, "$tuple")):
            names = self._facts(home, "position")
            mark, body = "$tuple", {names.get(at, str(at)): it for at, it in enumerate(item)}
        elif not mark and type(item) is dict and self._home(place, "$fields"):
            mark, body = "$fields", item
        if mark == "$member":
            body = self.current(place, body)
        elif mark == "$bit":
            body = sorted({self.current(place, each) for each in body}, key=str)
        elif home := self._home(place, mark):
            whole = self._facts(home, "default") | body
            body = {name: self.named(whole[name], home + name) for name in sorted(whole)}
        return {mark: body} if mark else self._each(self.named, item, place)

    def spelled(self, item: Any, place: str) -> Any:
        """The inverse of ``named``."""
        if place in self.plain:
            return item
        mark, body = self._marked(item, place)
        if mark == "$code":
            return item if body in self._facts(place, "member") else body
        if mark in ("$member", "$bit"):
            names = self._facts(place, mark[1:])
            codes = {self.current(place, name): code for code, name in names.items()}
            if mark == "$member":
                return codes.get(body, item)
            fits = all(it in codes or (type(it) is int and it not in names) for it in body)
            return sum(codes.get(it, it) for it in body) if fits else item
        if home := self._home(place, mark):
            return self._record(mark, body, home)
        return item if mark else self._each(self.spelled, item, place)

    def _record(self, mark: str, body: dict[str, Any], home: str) -> Any:
        positions = self._facts(home, "position")
        names = [positions[at] for at in sorted(positions)] or list(self._facts(home, "has"))
        stored = Spelling(self.stored, self.stored, self.plain, self.aliases)
        defaults = stored._facts(home, "default")
        defaults = {name: stored.named(each, home + name) for name, each in defaults.items()}
        body = defaults | body
        implied = {name for name, each in defaults.items() if body[name] == each}
        body = {
            name: body[name]
            for name in sorted(body)
            if name in names or not (name in implied or home + name in self.dropped)
        }
        if mark == "$fields":
            # A field that no table has was removed before the value had one, and stays ignored.
            if (body.keys() - names) & stored._facts(home, "has").keys():
                return {mark: body}
            return {name: self.spelled(each, home + name) for name, each in body.items()}
        # Stored rows leave these fields out, and equal items must have one spelling.
        while len(names) > self._facts(home, "first")["length"] and (
            names[-1] in implied or names[-1] not in body
        ):
            body.pop(names.pop(), None)
        if body.keys() != set(names):
            return {mark: body}
        return [self.spelled(body[name], home + name) for name in names]

    def _each(self, convert: Callable[[Any, str], Any], item: Any, place: str) -> Any:
        forms = self._facts(place, "is")
        if type(item) is list and forms.get("array") == "list":
            return [convert(each, f"{place}[]") for each in item]
        if type(item) is list and forms.get("array") == "tuple":
            return [convert(each, f"{place}[{at}]") for at, each in enumerate(item)]
        if type(item) is dict and forms.get("object") == "dict":
            return {
                self._key(convert, key, f"{place}[key]"): convert(each, f"{place}[value]")
                for key, each in item.items()
            }
        return item

    def _key(self, convert: Callable[[Any, str], Any], key: str, place: str) -> str:
        """Convert the key of a JSON object, where a named form has to be text."""
        if place in self.plain or not self._facts(place, "is"):
            return key
        found = convert(json.loads(key) if key.startswith('{"$') else key, place)
        return found if type(found) is str else json.dumps(found)

    def _marked(self, item: Any, place: str) -> tuple[str, Any]:
        if type(item) is dict and self._facts(place, "is") != {"object": "dict"}:
            return next(((mark, item[mark]) for mark in _MARKS if mark in item), ("", None))
        return "", None

    def _home(self, place: str, mark: str) -> str:
        """Where the table has the fields of the record at this place; empty if there is none."""
        shape = {"$tuple": "array", "$fields": "object"}.get(mark)
        form: str = self._facts(place, "is").get(shape, "")
        return form if form.endswith((":", ".")) else ""

    def _facts(self, place: str, word: str) -> dict[Any, Any]:
        return self.table.get((place, word), {})
