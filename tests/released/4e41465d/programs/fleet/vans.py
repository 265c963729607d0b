from dataclasses import dataclass

import quorate


@dataclass
class Van:
    km: int = 0

    @quorate.command
    async def drive(self, km: int) -> int:
        self.km += km
        return self.km
