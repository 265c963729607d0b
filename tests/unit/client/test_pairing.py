"""An ``__exit__`` finds its own ``__enter__``, however a program or a framework calls the two."""

import contextvars
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count

import pytest

from quorate.client.hooks.pairing import Pairing
from support.no_cycles import without_the_collector


class Numbered:
    """Numbers its blocks, and records which ones each exit has ended."""

    def __init__(self):
        self.pairing, self.numbers, self.ended = Pairing(), count(), []

    def __enter__(self):
        if self.pairing.is_inside(threading.get_ident()):
            raise RecursionError
        self.pairing.enter(next(self.numbers), threading.get_ident())

    def __exit__(self, *_):
        self.ended.append(self.pairing.exit(threading.get_ident(), []).ended)


class Wrapper:
    def __init__(self, inner):
        self.inner = inner

    def __enter__(self):
        self.inner.__enter__()

    def __exit__(self, *error):
        self.inner.__exit__(*error)


@contextmanager
def plainly(guard):
    with guard:
        yield


@contextmanager
def on_a_stack(guard):
    with ExitStack() as stack:
        stack.enter_context(guard)
        yield


@contextmanager
def wrapped(guard):
    with Wrapper(guard):
        yield


FORMS = [plainly, on_a_stack, wrapped]


@pytest.mark.parametrize("form", FORMS)
def test_a_pool_may_interleave_blocks_in_one_loop(form):
    """As anyio's workers do: one frame calls every half, each in a copy of a context."""
    guard = Numbered()
    blocks = [form(guard) for _ in range(3)]
    for block in blocks:
        contextvars.copy_context().run(block.__enter__)
    for number in (1, 0, 2):
        contextvars.copy_context().run(blocks[number].__exit__, None, None, None)
    assert guard.ended == [[1], [0], [2]]


@pytest.mark.parametrize("outer", [*FORMS, Wrapper, lambda guard: guard])
@pytest.mark.parametrize("inner", [*FORMS, lambda guard: guard])
def test_real_nesting_is_recognised(outer, inner):
    """It would wait for ever."""
    guard = Numbered()
    with outer(guard), pytest.raises(RecursionError), inner(guard):
        pass
    assert guard.ended == [[0]]


def test_exits_that_match_no_block_end_them_only_together():
    """A guess could give up the hold of a block that still runs."""
    guard = Numbered()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(guard.__enter__).result()
        pool.submit(guard.__enter__).result()
        pool.submit(guard.__exit__).result()
        with guard:
            pass
        pool.submit(guard.__exit__).result()
    assert guard.ended == [[], [2], [0, 1]]


def test_an_exit_stack_may_be_closed_anywhere():
    """Even inside another block of the same object."""
    guard, stack = Numbered(), ExitStack()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(stack.enter_context, guard).result()
    with guard:
        stack.close()
    assert guard.ended == [[0], [1]]


def test_two_functions_of_one_thread_may_share_a_block():
    """Like ``setUp`` and ``tearDown``, while another thread has a block too."""

    def start():
        guard.__enter__()

    def stop():
        guard.__exit__()

    guard = Numbered()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(start).result()
    start()
    with pytest.raises(RecursionError):
        start()
    stop()
    assert guard.ended == [[1]]


def test_a_forked_child_does_not_wait_for_its_parents_blocks(monkeypatch):
    """They never end in the child, and are no reason to refuse a block of its own."""
    guard = Numbered()
    with guard, monkeypatch.context() as child:
        child.setattr("os.getpid", lambda: 0)
        with ThreadPoolExecutor(1) as pool:
            pool.submit(guard.__enter__).result()
            pool.submit(guard.__exit__).result()
        with guard:
            pass
    assert guard.ended == [[1], [2], [0]]


def test_an_ended_block_keeps_no_variable_alive():
    """The context that remembers it may live as long as the thread."""

    def work():
        big = Numbered()
        with guard:
            return weakref.ref(big)

    guard = Numbered()
    with without_the_collector():
        assert work()() is None


def test_an_exit_that_is_repeated_counts_once():
    """Otherwise an interrupted exit without a match would end a block that still runs."""
    pairing, decided = Pairing(), []
    pairing.enter("first", 1)
    pairing.enter("second", 2)
    assert pairing.exit(3, decided).ended == pairing.exit(3, decided).ended == []
    assert pairing.exit(3, []).ended == ["first", "second"]


def test_an_exit_within_another_one_counts_too(monkeypatch):
    """A signal handler may end a block while the interrupted exit is deciding."""
    pairing = Pairing()
    pairing.enter("first", 1)
    pairing.enter("second", 2)
    decide = pairing._decide

    def interrupted(block):
        decision = decide(block)
        monkeypatch.undo()
        assert pairing.exit(3, []).ended == []
        return decision

    monkeypatch.setattr(pairing, "_decide", interrupted)
    assert pairing.exit(3, []).ended == ["first", "second"]
