"""What the commands of machines do when the root group does not answer in time."""

import asyncio
from types import SimpleNamespace

import pytest

from quorate.cli.groups import drain
from quorate.client.errors import TimedOutMeanwhile
from quorate.machines.records import Verb, Wish


def attempts_of(verb, errors):
    attempts = []

    async def perform(procedure):
        attempts.append(procedure)
        if errors:
            raise errors.pop()

    asyncio.run(drain.leave_request(SimpleNamespace(context=None, perform=perform), Wish(verb)))
    return len(attempts)


@pytest.mark.parametrize("verb", [Verb.DRAIN, Verb.UNDRAIN])
def test_a_drain_is_asked_for_again(verb):
    """The root's only replica may be moving just then."""
    assert attempts_of(verb, [TimedOutMeanwhile("no answer")]) == 2


@pytest.mark.parametrize("verb", [Verb.ADD, Verb.REMOVE, Verb.FORGET])
def test_other_requests_stay_in_doubt(verb):
    """A second one would add a second group, or be refused although the first has happened."""
    with pytest.raises(TimedOutMeanwhile):
        attempts_of(verb, [TimedOutMeanwhile("no answer")])
