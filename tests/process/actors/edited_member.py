"""The class of ``test_worker_check.py`` after an edit: a plan is gone, and so is a command."""

from dataclasses import dataclass
from enum import Enum

import quorate


class Plan(Enum):
    FREE = "free"


@quorate.named("Member")
@dataclass
class Member:
    plan: Plan = Plan.FREE
    visits: int = 0

    def __post_init__(self):
        print("no part of the report")

    @quorate.command
    async def choose(self, plan: Plan) -> None:
        self.plan = plan

    @quorate.query
    async def bill(self) -> None: ...
