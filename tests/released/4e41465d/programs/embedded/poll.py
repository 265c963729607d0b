"""The class that all members replicate."""

from dataclasses import dataclass, field

import quorate


class VotedBefore(quorate.Refused): ...


@dataclass
class Poll:
    votes: dict[str, str] = field(default_factory=dict)

    @quorate.command
    def vote(self, voter: str, choice: str) -> int:
        if voter in self.votes:
            raise VotedBefore(voter)
        self.votes[voter] = choice
        return len(self.votes)


class SharedPoll(Poll, quorate.Shared): ...
