"""A class whose methods do to their process what users' code can do by mistake."""

import ctypes
import logging
import os  # quorate: allow
import re
import threading
from dataclasses import dataclass, field
from decimal import Context, Decimal

import quorate

LOCK = threading.Lock()


@dataclass
class Harmful:  # quorate: allow
    seen: list[str] = field(default_factory=list)

    @quorate.command
    def do(self, harm: str) -> int:
        self.seen.append(harm)
        if harm == "match":
            re.fullmatch(r"(a+)+b", "a" * 64)  # match
        elif harm == "crash":
            ctypes.string_at(0)  # crash
        elif harm == "exit":
            os._exit(3)
        elif harm == "sleep":
            threading.Event().wait()  # sleep
        elif harm == "loop":
            while self.seen:  # loop
                pass  # loop
        elif harm == "swell":
            (ctypes.c_char * (8 << 30))()
        elif harm == "log":
            logging.getLogger("harmful").warning("seen %d", len(self.seen))
            logging.getLogger("harmful").info("in detail")
        elif harm == "lock":
            with LOCK:
                pass
        return len(self.seen)

    @quorate.query
    def root(self, digits: int) -> Decimal:
        return Context(prec=digits).power(2, Decimal("0.5"))  # root

    @quorate.query
    def runner(self) -> tuple[int, int]:
        return os.getpid(), os.getppid()
