"""How clients take turns at cutting, and share the cuts that count.

Each team has its own turns.
Both requests pass through the root group's log and need any one grant. Their replies come from
soft state, so they must not be numbered: a stored reply has to be the same on every node.

    turn       long floor | int max age  -> long mark | long shared | int age | int pause | int wait
    end turn   long counted | int wait | int rest  ->  nothing

A client can use a cut above its *floor*, or one that is younger than *max age*; -1: no floor yet.
A client that is far from a group appends ``int wait`` to ``turn``, and so gets a longer turn.
Durations are in milliseconds.

See docs/internals/groups-protocol.md.
"""

from struct import Struct
from typing import Final, NamedTuple

ASK: Final = Struct(">qi")
TURN: Final = Struct(">qqiii")
END: Final = Struct(">qii")

NO_FLOOR: Final = -1
AGE_UNKNOWN_MS: Final = 2**31 - 1


class Turn(NamedTuple):
    """The answer to ``turn``. Without ``shared`` and ``pause_ms`` it is the caller's turn.

    Attributes:
        mark: the root's. Any cut above it has all that was visible before the request.
        shared: a cut that has counted and that the caller can use; 0: none.
        age_ms: of that cut at the leader's last tick, at most. After a pause that was long ago.
        pause_ms: when to ask again.
        wait_ms: the commit wait that the last client has recommended; 0: none has.
    """

    mark: int
    shared: int
    age_ms: int
    pause_ms: int
    wait_ms: int
