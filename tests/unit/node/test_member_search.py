"""Members that know nothing of each other but a third one find each other through it."""

from quorate.node.membership.member_search import ASKED, MemberSearch, peer_addresses

from .fakes import eventually, run
from .test_peers import NOBODY, Host, at, hello, started


def answering(host: Host) -> None:
    """Let a node say where it reaches others."""

    async def answer(request):
        assert request == {"ask": ASKED}
        return peer_addresses(host.network.table.established())

    host.network._answer = answer


def test_members_find_each_other_through_one_that_knows_both() -> None:
    """All three have moved, and only the settings of node 1 are right."""

    async def story() -> None:
        async with started(hello(2)) as two, started(hello(3)) as three:
            listed = {2: at(two.port), 3: at(three.port)}
            async with started(hello(1), listed=listed) as one:
                answering(one)
                one.network.table.set_members({2: NOBODY, 3: NOBODY})
                two.network.table.set_members({1: NOBODY, 3: NOBODY})
                three.network.table.set_members({1: NOBODY, 2: NOBODY})
                await eventually(lambda: one.network.linked() == [2, 3])
                await eventually(lambda: two.network.linked() == three.network.linked() == [1])
                assert two.network.table.members_missing() == [3]
                await MemberSearch(hello(2), two.network.table).ask_all()
                await eventually(lambda: two.network.linked() == [1, 3])
                await eventually(lambda: three.network.linked() == [1, 2])

    run(story)


def test_whoever_does_not_know_the_question_is_no_help_and_no_harm() -> None:
    """An earlier release refuses it; an address that is none is passed over."""

    async def story() -> None:
        async with started(hello(1)) as one, started(hello(2)) as two:
            answers = [{"code": 400, "words": "unknown"}, {"code": 200, "addresses": {"3": "?"}}]

            async def answer(_):
                return answers.pop()

            two.network._answer = answer
            one.network.table.set_members({2: at(two.port), 3: NOBODY})
            await eventually(lambda: one.network.linked() == [2])
            for _ in range(2):
                await MemberSearch(hello(1), one.network.table).ask_all()
            assert not answers
            assert one.network._links[3].book.addresses == (str(NOBODY),)

    run(story)
