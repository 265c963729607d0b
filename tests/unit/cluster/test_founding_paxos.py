"""How founders agree on a cluster id: one cluster, whatever is lost, killed or wiped."""

import itertools
import random

import pytest

from quorate.cluster.founding import answer_founded
from quorate.cluster.founding_paxos import Founded, Founding, Votes
from quorate.errors import CorruptData, RemoteProtocolError
from quorate.storage.identity import NOT_FOUNDED, Identity

ADDRESSES = {1: "a:1", 2: "b:1", 3: "c:1", 4: "d:1", 5: "e:1"}
SOURCE = b"s" * 16


class Founder:
    """One machine: its directory survives a crash, its ``Founding`` does not."""

    def __init__(self, world: World, node_id: int) -> None:
        self.world, self.node_id = world, node_id
        self.wipe()

    def wipe(self) -> None:
        """The disk is lost: another directory, made from the same source if there is one."""
        self.identity = Identity(
            NOT_FOUNDED,
            self.node_id,
            self.world.new_id(),
            files_id=self.world.source or NOT_FOUNDED,
        )
        self.votes = Votes()
        self.start()

    def start(self) -> None:
        """Start again with what was durable."""
        self.refusal = ""
        self.founding = Founding(
            node_id=self.node_id,
            directory_id=self.identity.directory_id,
            founders=self.world.founders,
            source=self.world.source,
            votes=Votes.decode(self.votes.encode(), "votes"),
        )

    def save(self) -> None:
        self.votes = self.founding.votes
        result = self.founding.result
        if result is not None and not self.identity.is_founded:
            self.identity = self.identity.founded(result.cluster_id, result.peers.items())
            self.world.note(result.cluster_id)
        self.refusal = self.founding.refusal

    def answer(self, request):
        if self.identity.is_founded:
            return answer_founded(self.identity, request)
        found = self.founding.answer(request)
        self.save()
        return found


class World:
    """Founders and a network that loses questions and answers."""

    def __init__(self, seed: int, size: int, source: bytes = b"", losses: float = 0.0) -> None:
        self.random = random.Random(seed)
        self.source, self.losses = source, losses
        self.founders = {node: ADDRESSES[node] for node in range(1, size + 1)}
        self.ids = itertools.count(1)
        self.founded: list[bytes] = []
        self.nodes = {node: Founder(self, node) for node in self.founders}

    def new_id(self) -> bytes:
        return next(self.ids).to_bytes(16, "big")

    def note(self, cluster_id: bytes) -> None:
        """A founder has learnt the id: no directory in its place may belong to another cluster."""
        in_place = {n.identity.cluster_id for n in self.nodes.values() if n.identity.is_founded}
        assert in_place | {cluster_id} == {cluster_id}, "two clusters with the same founders"
        self.founded.append(cluster_id)

    def ask(self, founder: Founder, request):
        """Every other founder's answer, or none."""
        answers = {}
        for node in founder.founding.others:
            if self.random.random() >= self.losses:
                answer = self.nodes[node].answer(request)
                if self.random.random() >= self.losses:
                    answers[node] = answer
        return answers

    def attempt(self, founder: Founder) -> None:
        """One ballot; between its steps anything may happen to anybody."""
        founding = founder.founding
        request = founding.prepare(self.new_id())
        for step in (founding.propose, founding.choose):
            founder.save()
            answers = self.ask(founder, request)
            self.disturb()
            if founder.founding is not founding:
                return  # it was restarted meanwhile
            request = step(answers)
            if request is None:
                break
        founder.save()
        if request is not None:
            self.ask(founder, request)

    def disturb(self) -> None:
        """Faults, for those who override it."""

    def is_over(self) -> bool:
        return all(node.identity.is_founded or node.refusal for node in self.nodes.values())

    def run(self, attempts: int) -> None:
        for _ in range(attempts):
            open_ones = [
                n for n in self.nodes.values() if not n.identity.is_founded and not n.refusal
            ]
            if not open_ones:
                return
            self.attempt(self.random.choice(open_ones))


@pytest.mark.parametrize("source", [b"", SOURCE])
def test_founders_that_hear_each_other_found_one_cluster(source):
    """One ballot is enough, and everybody knows everybody's directory."""
    world = World(1, 3, source)
    world.attempt(world.nodes[1])
    assert len(world.founded) == 3
    assert len(set(world.founded)) == 1
    directories = {n: node.identity.directory_id for n, node in world.nodes.items()}
    for node in world.nodes.values():
        others = {n: d for n, d in directories.items() if n != node.node_id}
        assert dict(node.identity.peers) == others


def test_an_empty_founder_waits_for_all_others():
    """A majority is not enough: the one that is missing may be the one that has the data."""
    world = World(1, 3)
    lone = world.nodes[1].founding
    request = lone.prepare(world.new_id())
    answers = {2: world.nodes[2].answer(request)}
    assert lone.propose(answers) is None
    assert lone.missing(answers) == "node 3 at c:1: no answer"
    assert lone.result is None


def test_directories_of_one_source_found_with_a_majority_and_the_last_one_comes_later():
    """After a recovery the machine that is missing may stay away, or come with the same data."""
    world = World(1, 3, SOURCE)
    away = world.nodes.pop(3)
    first = world.nodes[1].founding
    question = first.prepare(world.new_id())
    world.nodes[1].save()
    proposal = first.propose({2: world.nodes[2].answer(question)})
    world.nodes[1].save()
    told = first.choose({2: world.nodes[2].answer(proposal)})
    world.nodes[1].save()
    world.nodes[2].answer(told)
    assert len(world.founded) == 2
    world.nodes[3] = away
    look = away.founding.probe()
    away.founding.learn({1: world.nodes[1].answer(look)})
    assert away.founding.result is None, "node 2 may have met another directory of node 3"
    away.founding.learn({n: world.nodes[n].answer(look) for n in (1, 2)})
    away.save()
    assert away.identity.cluster_id == world.founded[0]


def test_a_founder_whose_disk_was_lost_is_refused():
    """Its cluster was founded with another directory of it."""
    world = World(1, 3)
    world.attempt(world.nodes[1])
    world.nodes[2].wipe()
    world.attempt(world.nodes[2])
    assert "founded with another data directory of node 2" in world.nodes[2].refusal
    assert not world.nodes[2].identity.is_founded


def test_a_founder_that_missed_the_end_takes_part():
    """Its directory is among those that the cluster began with."""
    world = World(1, 3)
    world.nodes[3].answer, real = lambda _: {}, world.nodes[3].answer
    founding = world.nodes[1].founding
    asked = founding.prepare(world.new_id())
    world.nodes[1].save()
    asked = founding.propose({2: world.nodes[2].answer(asked), 3: real(asked)})
    world.nodes[1].save()
    asked = founding.choose({2: world.nodes[2].answer(asked), 3: real(asked)})
    world.nodes[1].save()
    world.nodes[3].answer = real
    world.nodes[3].start()
    world.attempt(world.nodes[3])
    assert world.nodes[3].identity.cluster_id == world.nodes[1].identity.cluster_id


def test_founders_with_other_lists_or_sources_do_not_found_together():
    """The answer says what differs."""
    one = World(1, 3).nodes[1]
    other = World(1, 2).nodes[2]
    assert "give all founders the same list" in other.answer(one.founding.probe())["words"]
    made = World(1, 3, SOURCE).nodes[2]
    assert "made from another source" in made.answer(one.founding.probe())["words"]
    twin = World(1, 3).nodes[1]
    assert "check --id" in twin.answer(one.founding.probe())["words"]


class Disturbed(World):
    """Messages are lost, founders restart, and some disks are wiped."""

    wipes = 0

    def disturb(self) -> None:
        node = self.random.choice(list(self.nodes.values()))
        if self.random.random() < 0.2:
            node.start()
        elif self.random.random() < 0.2 and self.wipes:
            founded = [n for n in self.nodes.values() if n.identity.is_founded]
            if founded != [node]:  # of all that have a cluster, one directory stays in its place
                self.wipes -= 1
                node.wipe()


@pytest.mark.parametrize("source", [b"", SOURCE])
def test_there_is_one_cluster_whatever_is_lost(source):
    """``World.note`` checks it. Wiped disks only for empty founders: see the module's head."""
    founded = refused = 0
    for seed in range(300):
        world = Disturbed(seed, random.Random(seed).choice((1, 2, 3, 5)), source, losses=0.3)
        world.wipes = 0 if source else seed % 4
        world.run(60)
        world.losses = 0.0
        world.wipes = 0
        world.run(100)
        assert world.is_over()
        founded += len(set(world.founded)) == 1
        refused += any(node.refusal for node in world.nodes.values())
    assert founded > 250
    assert refused == 0 if source else refused > 5, refused


def ballot(world: World, proposer: int, *others: int) -> None:
    """A ballot in which only these founders hear the proposer."""
    founding = world.nodes[proposer].founding
    request = founding.prepare(world.new_id())
    for step in (founding.propose, founding.choose):
        world.nodes[proposer].save()
        request = step({node: world.nodes[node].answer(request) for node in others})
    world.nodes[proposer].save()


def test_a_majority_of_empty_founders_would_found_two_clusters(monkeypatch):
    """The rule that all must answer is needed: one lost disk and one machine that is away."""
    monkeypatch.setattr(Founding, "quorum", property(lambda self: len(self._founders) // 2 + 1))
    world = World(1, 3)
    ballot(world, 1, 2)
    world.nodes[2].wipe()
    with pytest.raises(AssertionError, match="two clusters"):
        ballot(world, 2, 3)


@pytest.mark.parametrize("is_durable", [True, False])
def test_a_forgotten_vote_would_found_two_clusters(is_durable):
    """Where a majority decides, a founder remembers over a restart what it has accepted."""
    world = World(1, 3, SOURCE)
    one, three = world.nodes[1], world.nodes[3]
    proposal = one.founding.propose({3: three.answer(one.founding.prepare(world.new_id()))})
    one.save()
    accepted = three.answer(proposal)  # on its way, slowly
    if not is_durable:
        three.votes = Votes()
    three.start()
    ballot(world, 2, 3)
    one.founding.choose({3: accepted})
    if is_durable:
        one.save()
        assert len(set(world.founded)) == 1
    else:
        with pytest.raises(AssertionError, match="two clusters"):
            one.save()


def test_damaged_votes_and_malformed_questions_are_errors():
    """They never become votes."""
    with pytest.raises(CorruptData):
        Votes.decode(b"QUORVOTE", "founding.q")
    node = World(1, 3).nodes[2]
    good = World(1, 3).nodes[1].founding.prepare(b"i" * 16)
    for damage in (
        {"ballot": [1]},
        {"ballot": "x"},
        {"ballot": [-1, 1]},
        {"step": "what", "ballot": [9, 1]},
        {"step": "accept", "directories": []},
        {"step": "accept", "directories": {"2": "zz"}},
    ):
        with pytest.raises(RemoteProtocolError):
            node.answer({**good, **damage})


def test_a_member_names_the_founders_asked_for_only():
    """A cluster may have replaced thousands of nodes; an answer stays small."""
    peers = tuple((node, bytes(16)) for node in range(2, 5000))
    identity = Identity(b"c" * 16, 1, b"d" * 16, peers=peers)
    answer = answer_founded(identity, {"node_id": 2, "founders": "1=a:1,2=b:1"})
    assert sorted(answer["directories"]) == ["1", "2"]
    assert Founded(b"c" * 16, {}).cluster_id.hex() == answer["cluster_id"]
