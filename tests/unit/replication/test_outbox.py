"""What goes to the leader again: what was lost, soon; not all there is, whenever disks are slow."""

from quorate.replication.batch import encode_entry, iterate_sub_batches
from quorate.replication.controls import LinkOpened
from quorate.replication.origins import AppliedBatches
from quorate.replication.outbox import FRUITLESS_MAX, Outbox
from quorate.replication.proposer import Proposer
from quorate.replication.turn import Channel
from support.fake_engine import Bench

INTERVAL_MS = 500
COUNT = 64


class Follower:
    """Node 2, its clients' batches, and the proposer of node 1, which leads.

    Attributes:
        forwarded: numbers of all batches that were sent to node 1, in order.
        is_lossy: what is sent is lost.
    """

    def __init__(self):
        self.bench = Bench(node_id=2, resend_ms=INTERVAL_MS)
        self.replica = self.bench.replica
        self.bench.lead(1)
        self.proposer = Proposer(1 << 30, 1 << 30)
        self.proposer.open(AppliedBatches())
        self.now_ms = 0
        self.forwarded = []
        self.is_lossy = False

    def submit(self, count):
        """So many clients' batches, each in a turn of its own."""
        for _ in range(count):
            self.replica.submit(b"x" * 100)
            self.turn()

    def turn(self):
        """Take turns as a driver does, and carry what is for the leader to it."""
        again = True
        while again:
            turn = self.replica.take()
            again = turn.again
            for _, channel, data in turn.sends:
                if channel == Channel.FORWARD:
                    self.forwarded += [sub.number for sub in iterate_sub_batches(data)]
                    if not self.is_lossy:
                        self.proposer.admit(data)

    def wait(self, duration_ms):
        """Nothing but time."""
        for _ in range(duration_ms // 10):
            self.now_ms += 10
            self.replica.tick(self.now_ms, 0)
            self.turn()

    def commit(self, bytes_max=1 << 30):
        """One entry of what the leader has; whether there was anything."""
        batches = self.proposer.take(bytes_max)
        if batches:
            self.bench.commit(encode_entry(1, batches))
            self.turn()
        return bool(batches)


def test_disks_that_stand_still_are_not_sent_everything_again_and_again():
    """Ten seconds without a commit: the oldest batch goes again now and then, nothing else."""
    follower = Follower()
    follower.submit(COUNT)
    assert follower.forwarded == list(range(1, COUNT + 1))
    follower.wait(10_000)
    again = follower.forwarded[COUNT:]
    assert again == [1] * len(again)
    assert 2 <= len(again) <= 7
    assert follower.commit()
    assert len(follower.forwarded) == COUNT + len(again)  # nothing was lost, so nothing follows
    assert follower.replica.number_settled == COUNT


def test_what_was_lost_once_is_made_up_for_after_one_interval():
    """The oldest goes again; once it is applied the rest follows, without another wait."""
    follower = Follower()
    follower.is_lossy = True
    follower.submit(1)
    follower.is_lossy = False
    follower.submit(COUNT)  # refused: one is missing before them
    follower.wait(INTERVAL_MS)
    rounds = 0
    while follower.commit():
        rounds += 1
    assert follower.replica.number_settled == COUNT + 1
    assert rounds <= 4


def test_a_leader_that_commits_slowly_is_sent_little_twice():
    """One batch in each entry, and each entry after a silence: copies are bounded by progress."""
    follower = Follower()
    follower.submit(COUNT)
    for _ in range(COUNT // 2):
        follower.wait(INTERVAL_MS + 100)
        assert follower.commit(bytes_max=1)
    assert len(follower.forwarded) <= COUNT + 6 * COUNT // 2


def test_what_comes_after_a_silence_goes_with_the_next_progress():
    """Clients' new batches wait while nothing is applied at all, and no longer."""
    follower = Follower()
    follower.submit(3)
    follower.wait(INTERVAL_MS)
    follower.submit(2)
    assert follower.forwarded == [1, 2, 3, 1]
    follower.commit()
    assert follower.forwarded == [1, 2, 3, 1, 4, 5]


def test_another_leader_and_another_link_are_sent_everything_at_once():
    """Then it is known that something is missing; however long nothing was applied before."""
    follower = Follower()
    follower.submit(3)
    follower.wait(10 * INTERVAL_MS)
    follower.forwarded.clear()
    follower.replica.control(LinkOpened(1))
    follower.turn()
    assert follower.forwarded == [1, 2, 3]
    follower.wait(INTERVAL_MS)
    follower.forwarded.clear()
    turn = follower.bench.lead(3, epoch=2)
    ((peer, _, data),) = turn.sends
    assert (peer, [sub.number for sub in iterate_sub_batches(data)]) == (3, [1, 2, 3])


def test_after_many_leaders_that_applied_nothing_the_next_gets_one_batch() -> None:
    """The backlog could delay the answers that each leader needs; the rest follows on progress."""
    outbox = Outbox(2, 1)
    for _ in range(COUNT):
        outbox.submit(b"x")
    counts = []
    for _ in range(FRUITLESS_MAX + 3):
        counts.append(len(outbox.take_unsent()))
        outbox.resend()
    assert counts == [COUNT] * (FRUITLESS_MAX + 1) + [1, 1]
    sent = []
    while len(sent) < COUNT // 2:
        for number, _ in outbox.take_unsent():
            sent.append(number)
            outbox.applied(number)
    assert sent == list(range(1, len(sent) + 1))
    outbox.submit(b"x")
    outbox.submit(b"x")
    outbox.resend()
    assert len(outbox.take_unsent()) == len(outbox) > 1
