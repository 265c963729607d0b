"""The checks between groups and their reconciliation, step by step on bare trees."""

import itertools
from contextlib import suppress
from functools import partial

import pytest

from quorate.client.core.groups import policies, reconciling, write_off
from quorate.client.core.groups.inspector import Inspector
from quorate.client.core.groups.supervisor import Supervisor
from quorate.client.errors import Conflict, Unreachable
from quorate.errors import Refused
from quorate.lab.mutants.mutant import Patches
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.access import no_policy
from quorate.protocol.directory import Servers
from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.reconciling import Doubt, Step, encode_rank
from quorate.protocol.shards import roster_path
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.tree.groups.reconciling import doubt_founding, doubt_recovery, report
from quorate.tree.groups.revival import revive
from quorate.tree.state import check_state
from quorate.tree.tree import Tree
from support.group_trees import (
    SUPERVISOR,
    Caller,
    Namespace,
    TreeMover,
    decide,
    finish,
    outcome,
    prepare,
    reshard,
)
from support.mutants import catches

ANN = ("digest", "ann:x")


def private(path):
    """A create with an ACL for Ann alone."""
    acl = INT.pack(1) + INT.pack(31) + b"".join(encode_buffer(each.encode()) for each in ANN)
    return wire.Part(OpCode.CREATE, encode_buffer(path) + encode_buffer(b"") + acl + INT.pack(0))


class Space(Namespace):
    """Groups at feature level 3 whose trees can be exchanged."""

    def __init__(self, count):
        super().__init__(*[Tree() for _ in range(count)])
        self.founders = count
        for tree in self.trees.values():
            tree.begin_batch(1_000, 3)

    def of(self, number):
        return self.trees[number].state.group

    def save(self, number):
        return list(self.trees[number].snapshot())

    def mount(self, number, saved=None, doubt=Doubt.NEW):
        """Start a group on an old volume, or on an empty one."""
        tree = self.trees[number] = Tree()
        if saved:
            tree.restore(saved)
        tree.begin_batch(1_000, 3)
        if not saved:
            tree.found_group(number, self.founders, b"name")
            doubt_founding(tree.state, tree.state.group, doubt)
        self.clients[number], self.supervisors[number] = Caller(tree), Caller(tree, SUPERVISOR)

    def recover(self, number, saved):
        self.mount(number, saved)
        doubt_recovery(self.of(number))

    def reconcile(self, lost=()):
        Coordinator(self, 1, lost).perform(reconciling.reconcile, lost)
        for number in self.of(1).shards.groups:
            while self.of(number).moves.sweeps:
                self.mover(number).sweep()
            check_state(self.trees[number].state)

    def move_until(self, path, target, opcode):
        """The rest of the move, and its next request."""
        self.clients[1].do(reshard(path, target))
        return self.mover(1).until(path, opcode)

    def begin_adding(self, number):
        """Decide it, and finish it only in the new group."""
        self.mount(number)
        root, others = self.supervisors[1], range(2, number + 1)
        roster = root.ask(wire.Part(OpCode.ROSTER, b"")).body
        body = encode_buffer(roster_path(number)) + INT.pack(number) + roster
        part, txn = wire.Part(OpCode.REGROUP, body), self.new_id(1, root)
        for other in others:
            self.supervisors[other].do(prepare(txn, part))
        root.do(decide(txn, others, part))
        self.supervisors[number].do(finish(txn))


class Coordinator(TreeMover):
    """A supervisor or an operator, who cannot reach some groups."""

    def __init__(self, space, number, down=()):
        super().__init__(space.supervisors, number)
        self.entry_group, self.directory, self.space, self.down = number, {}, space, down

    def _answer(self, number, request):
        if number in self.down:
            return Unreachable("it is down")
        if request.opcode == OpCode.RECONCILE and self.space.of(number).trust.ballot:
            self.space.mover(number).sweep()
        return None if request.opcode == OpCode.SYNC else super()._answer(number, request)

    def perform(self, procedure, *arguments):
        list(self.steps(procedure(self, *arguments)))
        return self.result

    def give_up_root(self, lost=()):
        """The two halves of a write-off, without its wait."""
        ballot, groups = self.perform(reconciling.gather_promises, lost, 1)
        self.perform(reconciling.install, ballot, groups, lost, 1)

    def check(self):
        """For long enough to lose its patience."""
        inspector, state = (
            Inspector(self, self.entry_group),
            self.space.trees[self.entry_group].state,
        )
        for _ in range(10):
            own = report(state, state.group, is_whole=False)
            list(self.steps(inspector.check(own, is_suspect=False)))


def test_a_late_report_stops_no_sound_group_and_only_supervisors_accuse():
    """The source has prepared the map that the target has already."""
    space = Space(2)
    space.create(b"/a")
    space.move_until(b"/a", 2, OpCode.FINISH)
    for version, doubt in ((1, Doubt.NONE), (2, Doubt.BEHIND)):
        body = INT.pack(Step.ACCUSE) + INT.pack(Doubt.BEHIND) + encode_rank((2, version))
        assert space.clients[1].send(wire.Part(OpCode.RECONCILE, body)).error == ErrorCode.NO_AUTH
        space.supervisors[1].do(wire.Part(OpCode.RECONCILE, body))
        space.mount(1, space.save(1))
        assert space.of(1).trust.doubt == doubt


def test_a_mover_from_before_the_loss_cannot_decide():
    """Its source has forgotten the seal."""
    space = Space(2)
    space.create(b"/a")
    saved = space.save(1)
    _, late = space.move_until(b"/a", 2, OpCode.DECIDE)
    space.recover(1, saved)
    Coordinator(space, 1).perform(reconciling.gather_promises, (), 0)
    assert space.supervisors[2].send(late).error == ErrorCode.CONFLICT
    space.reconcile()
    assert space.supervisors[2].send(late).error == ErrorCode.CONFLICT


@pytest.mark.parametrize("lost", [(), (2,)])
def test_a_sealed_source_keeps_what_its_target_has_lost(lost):
    """A third group has finished the move. A recovered target's leases are awaited."""
    space = Space(3)
    space.create(b"/a", b"/a/kept")
    _, decision = space.move_until(b"/a", 2, OpCode.DECIDE)
    saved = space.save(2)
    space.supervisors[2].do(decision)
    space.supervisors[3].do(finish(*space.of(3).ledger.prepared))
    space.recover(2, saved)
    space.trees[2].state.withholds = True
    with pytest.raises(Conflict, match="group 2 still waits for the leases"):
        space.reconcile()
    space.trees[2].state.withholds = False
    space.reconcile(lost)
    assert not space.clients[1].get(b"/a/kept").error
    assert not space.of(1).trust.restored_below(0)  # a job may have run at the target


def test_an_emptied_target_of_the_first_move_does_not_pass_for_new():
    """All other groups still have the first map."""
    space = Space(2)
    space.create(b"/a")
    space.move_until(b"/a", 2, OpCode.FINISH)
    space.mount(2)
    Coordinator(space, 2).check()
    asked = space.supervisors[2].send(outcome(*space.of(1).ledger.prepared))
    assert (space.of(2).trust.doubt, asked.error) == (Doubt.NEW, ErrorCode.CONFLICT)


def test_a_stub_that_becomes_a_copy_of_a_spread_path_gets_its_acl():
    """The reconciliation stands for the finish of the spread."""
    space = Space(2)
    Caller(space.trees[1], ANN).do(private(b"/s"), reshard(b"/s", 2))
    space.mover(1).move(b"/s")
    Caller(space.trees[2], ANN).do(reshard(b"/s", SPREAD))
    space.mover(2).until(b"/s", OpCode.FINISH)
    space.recover(2, space.save(2))
    space.reconcile()
    assert space.clients[1].send(wire.create(space.child_in(b"/s", 1))).error == ErrorCode.NO_AUTH


def test_a_lost_ancestor_gets_the_acl_of_its_own_parent():
    """No map of the backup's time names that parent."""
    space = Space(2)
    ann = Caller(space.trees[1], ANN)
    ann.do(private(b"/p"))
    saved = space.save(1)
    ann.do(private(b"/p/x"), private(b"/p/x/y"), reshard(b"/p/x/y", 2))
    space.mover(1).move(b"/p/x/y")
    space.recover(1, saved)
    space.reconcile()
    assert space.clients[1].send(wire.create(b"/p/x/new")).error == ErrorCode.NO_AUTH


def test_a_group_that_has_gained_a_path_is_not_written_off_as_empty():
    """The move ends after the operator has looked."""
    space = Space(2)
    space.create(b"/a")
    rest, _ = space.move_until(b"/a", 2, OpCode.PREPARE)
    operator = Coordinator(space, 1, down=[2])
    assert not operator.perform(write_off.stakes_of, [2])
    list(rest)
    with pytest.raises(Refused, match="would now lose /a"):
        operator.perform(write_off.write_off, [2], 0)


def test_no_supervisor_lets_an_emptied_root_serve_during_the_wait_for_its_leases():
    """Only the operator's command does, afterwards."""
    space = Space(2)
    space.create(b"/a")
    space.reshard(b"/a", 2)
    space.mount(1)
    Coordinator(space, 2).check()

    def meanwhile(_left_ms):
        with pytest.raises(Refused, match="group 1 is empty"):
            Coordinator(space, 2).check()

    Coordinator(space, 2).perform(write_off.write_off, [1], 1, meanwhile)
    assert space.of(1).trust.doubt == Doubt.NONE


def test_a_root_from_before_an_add_waits_for_the_groups_in_its_settings():
    """Its own map has no other group."""
    space = Space(1)
    saved = space.save(1)
    space.begin_adding(2)
    space.recover(1, saved)
    supervisor = Coordinator(space, 1, down=[2])
    supervisor.directory = {2: Servers(0, "b:1")}
    with pytest.raises(Conflict, match="group 2 does not answer"):
        supervisor.check()
    supervisor.down = []
    supervisor.check()
    assert space.of(1).shards.groups == [1, 2]


def test_a_group_whose_add_was_lost_stops_no_other():
    """It is down while the others reconcile."""
    space = Space(2)
    saved = space.save(1)
    space.begin_adding(3)
    space.recover(1, saved)
    Coordinator(space, 1, down=[3]).check()
    Coordinator(space, 3).check()
    assert [space.of(n).trust.doubt for n in (1, 2, 3)] == [
        Doubt.NONE,
        Doubt.NONE,
        Doubt.WRITTEN_OFF,
    ]


def test_a_lost_path_above_a_private_shard_does_not_come_back_open():
    """The list of losses names it."""
    space = Space(3)
    ann = Caller(space.trees[1], ANN)
    ann.do(private(b"/app"), private(b"/app/x"))
    for path, target in ((b"/app/x", 2), (b"/app", 3)):
        ann.do(reshard(path, target))
        space.mover(1).move(path)
    space.reconcile(lost=[3])
    assert space.clients[1].send(wire.create(b"/app/new")).error == ErrorCode.NO_AUTH
    ann.do(wire.create(b"/app/new"))
    assert "/app: it is created again, empty; check its ACL" in str(space.of(1).trust.losses)


def test_only_znodes_that_may_have_lost_writes_count_as_restored_wherever_they_move():
    """Jobs skip up to that zxid. All zxids jump, by the write-off or by the moves."""
    space = Space(4)
    space.create(b"/kept", b"/recovered", b"/lost")
    space.reshard(b"/recovered", 3)
    space.reshard(b"/lost", 4)
    space.recover(3, space.save(3))
    space.reconcile(lost=[4])
    jump = space.trees[1].zxid // 2
    space.mount(1, space.save(1))
    space.reshard(b"/kept", 2)
    assert 0 < space.of(2).trust.restored_below(0) < jump < space.trees[2].zxid
    assert space.of(2).trust.restored_below(jump) == jump
    assert not space.of(3).trust.restored_below(0)
    space.clients[3].do(reshard(b"/recovered", 2))
    space.mover(3).move(b"/recovered")
    assert space.of(2).trust.restored_below(0) > jump


def test_a_reconciled_group_moves_no_path_to_one_whose_upgrade_is_unfinished():
    """That one would misread the row with the restored zxid."""
    space = Space(3)
    space.create(b"/a", b"/a/kept")
    space.reconcile(lost=[3])
    space.trees[2].state.level = 2
    space.clients[1].do(reshard(b"/a", 2))
    assert "withdrawn: the upgrade of a group is unfinished" in space.mover(1).move(b"/a")
    assert not space.clients[1].get(b"/a/kept").error


def test_an_accused_root_can_be_recovered_once_its_accuser_is_lost():
    """Its volume is from before that group was added."""
    space = Space(1)
    saved = space.save(1)
    space.begin_adding(2)
    space.mount(1, saved)
    body = INT.pack(Step.ACCUSE) + INT.pack(Doubt.BEHIND) + encode_rank((2, 1))
    space.supervisors[1].do(wire.Part(OpCode.RECONCILE, body))
    assert space.of(1).trust.groups_heard == 2
    space.recover(1, space.save(1))
    space.reconcile(lost=[2])
    assert space.of(1).trust.doubt == Doubt.NONE


@pytest.mark.parametrize(
    ("doubt", "founders", "has_changed"),
    [(Doubt.LOST, 2, False), (Doubt.LOST, 3, True), (Doubt.NEW, 3, True)],
)
def test_only_the_operator_lets_an_emptied_root_serve(doubt, founders, has_changed):
    """No rank shows that it is behind if the map is the first, or its settings name more groups."""
    space = Space(2)
    if has_changed:
        space.reconcile()
    space.founders = founders
    space.mount(1, doubt=doubt)
    operator = Coordinator(space, 2, down=[3])
    operator.perform(reconciling.gather_promises, (), 1)
    with pytest.raises(Refused, match="group 1"):
        Coordinator(space, 2, down=[3]).check()
    with suppress(Unreachable):
        Coordinator(space, 1, down=[3]).check()
    assert space.of(1).trust.doubt == doubt
    operator.give_up_root()
    assert not space.of(1).trust.doubt


def test_a_lost_root_needs_a_group_with_data():
    """An added group, which neither of the emptied ones knows, may only be down."""
    space = Space(2)
    space.mount(1, doubt=Doubt.LOST)
    space.mount(2)
    Coordinator(space, 2).check()
    with pytest.raises(Refused, match="no group with data"):
        Coordinator(space, 2).give_up_root()


def test_the_map_of_a_lost_root_does_not_replace_that_of_a_recovered_group():
    """The root's settings name later groups, which must answer or be given up too."""
    space = Space(2)
    space.create(b"/b")
    space.reshard(b"/b", 2)
    space.recover(2, space.save(2))
    space.founders = 4
    space.mount(1, doubt=Doubt.LOST)
    operator = Coordinator(space, 2, down=[3, 4])
    with pytest.raises(Conflict, match="group 4 does not answer"):
        operator.give_up_root([3])
    operator.give_up_root([3, 4])
    assert space.of(2).owns(b"/b")


@pytest.mark.parametrize("is_recovered", [False, True])
def test_a_group_vetoes_its_write_off_once_although_another_is_dead(is_recovered):
    """It cannot complete the reconciliation then. Further vetoes would keep others from that."""
    space = Space(3)
    if is_recovered:
        space.recover(1, space.save(1))
    ballot, _ = Coordinator(space, 1).perform(reconciling.gather_promises, [2, 3], 0)
    with pytest.raises(Conflict, match="group 3 does not answer"):
        Coordinator(space, 2, down=[3]).check()
    assert [space.of(each).trust.ballot for each in (1, 2)] == [ballot + 1, 0]
    Coordinator(space, 2).check()
    assert not space.of(1).trust.ballot


@pytest.mark.parametrize(
    ("lost", "procedure"),
    [
        (1, reconciling.reconcile),
        (2, reconciling.reconcile),
        (2, partial(reconciling.gather_promises, emptied=0)),
    ],
)
def test_a_group_that_has_returned_at_any_step_is_not_written_off(lost, procedure):
    """Not by the command, nor later by the supervisor of its abandoned replacement."""
    for count in itertools.count():
        space = Space(2)
        old = space.save(lost)
        space.mount(lost, doubt=Doubt.LOST)
        operator = Coordinator(space, 3 - lost, down={lost} - {1})
        steps = operator.steps(write_off.write_off(operator, [lost], 1))
        next(each for each in steps if space.of(3 - lost).trust.ballot)
        list(itertools.islice(steps, count))
        if space.of(3 - lost).shards.version:
            break
        new = space.trees[lost], space.supervisors[lost]
        space.mount(lost, old)
        Coordinator(space, lost).perform(procedure, ())
        space.trees[lost], space.supervisors[lost] = new
        with pytest.raises(Refused):
            list(steps)
        with suppress(Refused, Conflict):
            Coordinator(space, 1, down={lost} - {1}).check()
        assert (space.of(lost).trust.doubt, space.of(1).shards.groups) == (Doubt.LOST, [1, 2])
    assert count > 4


@pytest.mark.parametrize("is_reconciled", [False, True])
def test_a_root_that_has_its_volume_again_is_not_reported_as_written_off(is_reconciled):
    """Its operator would then throw away the directories that are in use."""
    space = Space(2)
    old = space.save(1)
    space.mount(1, doubt=Doubt.LOST)
    operator = Coordinator(space, 2)
    ballot, _ = operator.perform(reconciling.gather_promises, [], 1)
    space.mount(1, old)
    if is_reconciled:
        space.reconcile()
    with pytest.raises(Refused, match="group 1 is up and has data"):
        operator.perform(write_off._take_out, [1], [], ballot)


def test_written_off_groups_do_not_watch_only_each_other_while_the_root_is_down():
    """Group 4 is the only one that can tell them."""
    space = Space(5)
    space.reconcile(lost=[2, 3, 5])
    for number in (5, 3, 2, 5):
        Coordinator(space, number, down=[1]).check()
    assert {space.of(each).trust.doubt for each in (2, 3, 5)} == {Doubt.WRITTEN_OFF}


@pytest.mark.parametrize(("lost", "doubt"), [(1, Doubt.BEHIND), (2, Doubt.WRITTEN_OFF)])
def test_a_survey_from_before_a_write_off_gives_the_old_nodes_no_promise(lost, doubt):
    """With a ballot above the new map, they would seem to have missed nothing."""
    space = Space(3)
    old = space.save(lost)
    space.mount(lost, doubt=Doubt.LOST)
    operator, plan = Coordinator(space, 3), ([], 1) if lost == 1 else ([2], 0)
    ballot, groups = operator.perform(reconciling.gather_promises, *plan)
    new = space.save(lost)
    space.mount(lost, old)
    steps = operator.steps(reconciling.reconcile(operator))
    next(each for _, each in steps if each.opcode == OpCode.RECONCILE)
    space.mount(lost, new)
    operator.perform(reconciling.install, ballot, groups, *plan)
    space.mount(lost, old)
    with suppress(Conflict):
        list(steps)
    Coordinator(space, lost, down=[3]).check()
    assert space.of(lost).trust.doubt == doubt


def test_a_promise_that_only_the_old_nodes_got_does_not_cover_the_map_of_their_replacement():
    """Nobody else knows that ballot, so the next one must leave room for it."""
    space = Space(3)
    backup = space.save(2)
    space.recover(3, space.save(3))
    supervisor = Coordinator(space, 3)
    steps = supervisor.steps(reconciling.reconcile(supervisor))
    next(each for _, each in steps if each.opcode == OpCode.RECONCILE)
    supervisor.down = [1]
    with pytest.raises(Unreachable):
        list(steps)
    old = space.save(2)
    space.recover(2, backup)
    space.reconcile()
    space.mount(2, old)
    with pytest.raises(Refused, match="group 2 is empty or on an old volume"):
        Coordinator(space, 2).check()
    assert space.of(2).trust.doubt == Doubt.BEHIND


# ---- the access policy ---------------------------------------------------------------------------


def give_policies(space, *versions):
    for tree, version in zip(space.trees.values(), versions, strict=True):
        tree.state.set_policy(no_policy()._replace(version=version))


def policies_of(space):
    return [tree.state.gate.policy.version for tree in space.trees.values()]


def copies_no_policy(patches):
    patches.put(policies, "copy", lambda *_: iter(()))


@catches(copies_no_policy)
def test_supervisors_spread_the_newest_policy_within_their_namespace():
    """A group that is down does not hinder them."""
    space = Space(5)
    give_policies(space, 1, 2, 0, 0, 9)
    space.of(5).namespace = b"else"
    Coordinator(space, 1, down=[4]).check()
    assert policies_of(space) == [2, 2, 2, 0, 9]


@catches(copies_no_policy)
def test_a_recovered_group_and_an_heir_have_the_newest_policy_when_they_serve():
    """No check of the groups comes between."""
    space = Space(4)
    space.recover(2, space.save(2))
    give_policies(space, 1, 0, 2, 0)
    space.reconcile(lost=[4])
    assert policies_of(space) == [2, 2, 2, 0]


def test_a_new_first_group_serves_only_with_the_policy():
    """That is the case beside a cluster that has become group 1, too."""
    space = Space(2)
    space.mount(2)
    give_policies(space, 7, 0)
    with Patches() as patches:
        copies_no_policy(patches)
        Coordinator(space, 2).check()
    assert space.of(2).trust.doubt == Doubt.NEW
    Coordinator(space, 2).check()
    assert (space.of(2).trust.doubt, policies_of(space)) == (Doubt.NONE, [7, 7])


@pytest.mark.parametrize("finisher", [1, 2])
@catches(copies_no_policy)
def test_groups_that_are_restored_together_begin_with_the_newest_policy(finisher):
    """Either supervisor may finish the pledge."""
    space = Space(2)
    give_policies(space, 2, 1)
    for tree in space.trees.values():
        revive(tree, b"key", [1, 2], {})
    context = Coordinator(space, finisher)
    context.spawn = lambda work: list(context.steps(work))
    Supervisor(context, finisher).start_due_work(space.of(finisher).pending(5_000))
    assert (space.of(2).ledger.prepared, policies_of(space)) == ({}, [2, 2])


@catches(copies_no_policy)
def test_a_shard_arrives_after_the_policy_that_its_source_had_at_the_seal():
    """The policy changes when the copy is almost done."""
    space = Space(2)
    space.create(b"/a")
    rest, _ = space.move_until(b"/a", 2, OpCode.PREPARE)
    give_policies(space, 5, 0)
    next(part for _, part in rest if part.opcode == OpCode.DECIDE)
    assert policies_of(space) == [5, 5]


def test_a_group_that_cannot_keep_the_policy_gets_no_shard():
    """The caller is told why."""
    space = Space(2)
    space.create(b"/a")
    give_policies(space, 5, 0)
    space.trees[2].begin_batch(1_000, 2)
    space.clients[1].do(reshard(b"/a", 2))
    assert "withdrawn: the upgrade of a group is unfinished" in space.mover(1).move(b"/a")
