"""Stands in for a payment provider and a mail service. Both act once for each key."""

charges: dict[str, tuple[str, int]] = {}
mails: dict[str, tuple[str, str]] = {}

LIMIT_CENTS = 100_000


class Declined(Exception):
    """The customer's bank has refused a payment."""


async def charge(customer: str, cents: int, *, key: str) -> None:
    """Take money from a customer."""
    if cents > LIMIT_CENTS:
        raise Declined(customer)
    charges.setdefault(key, (customer, cents))


async def mail(customer: str, text: str, *, key: str) -> None:
    """Write to a customer."""
    mails.setdefault(key, (customer, text))
