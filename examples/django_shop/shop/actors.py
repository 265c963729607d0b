from dataclasses import dataclass

from asgiref.sync import sync_to_async

import quorate
from shop.cluster import closing_connections
from shop.models import Charge


@sync_to_async(thread_sensitive=False)
@closing_connections()
def book(charge_id, customer, cents):
    Charge.objects.get_or_create(id=charge_id, customer=customer, cents=cents)


@dataclass
class Customer:
    spent: int = 0

    @quorate.command
    async def charge(self, cents: int) -> int:
        call = quorate.this_call()
        await book(call.id, call.key, cents)
        self.spent += cents
        return self.spent
