"""Classes that are made with common libraries, written with no thought of replication.

A docstring that begins with ``Calls:`` is a script for ``test_idioms.py``.
"""

import attrs
import pydantic


@attrs.define
class Room:
    beds: int = attrs.field(validator=attrs.validators.gt(0))
    guests: list[str] = attrs.Factory(list)


@attrs.define
class Attrs:
    """Calls: build("a", 2); build("b", 0); check_in("a", "ann"); check_in("b", "bob")
    check_in("a", "cy")
    """

    rooms: dict[str, Room] = attrs.Factory(dict)
    _arrivals: int = 0

    def build(self, name: str, beds: int) -> None:
        self.rooms[name] = Room(beds)

    def check_in(self, room: str, guest: str) -> int:
        self._arrivals += 1
        self.rooms[room].guests.append(guest)
        return self._arrivals


class User(pydantic.BaseModel):
    name: str
    age: int = 0


class Pydantic:
    """Calls: add("ann", "41"); birthday("ann"); add("bob", 7); birthday("cy")"""

    def __init__(self):
        self.users: dict[str, User] = {}

    def add(self, name, age):
        self.users[name] = User(name=name, age=age)

    def birthday(self, name):
        self.users[name].age += 1
        return self.users[name].model_dump()
