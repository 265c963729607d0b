"""How a campaign deals seeds to an executor, with a scripted one that runs none of them."""

import itertools
import json
import sys
from concurrent.futures import BrokenExecutor, Executor, Future, ThreadPoolExecutor
from contextlib import closing

import pytest

from quorate.cli.common import progress
from quorate.cli.simulate.places import workers_at
from quorate.errors import UsageError
from quorate.lab.campaigns import batch, executors
from quorate.lab.campaigns.executors import Workers
from quorate.testing.campaigns import CampaignFailed, NoVerdict, Outcome, ScenarioOptions, run_seeds

OPTIONS = ScenarioOptions(workload="cells", duration_us=1_000_000)


class Scripted(Executor):
    """``play`` gives the seeds of a batch that end, or raises; None leaves the batch waiting."""

    _max_workers = 2

    def __init__(self, play=lambda seeds: seeds, seconds_per_seed: float = 1.0) -> None:
        self.play, self.seconds_per_seed = play, seconds_per_seed
        self.batches: list[list[int]] = []
        self.futures: list[Future] = []

    def submit(self, _function, _text, scope):
        seeds, future = json.loads(scope["request"])["seeds"], Future()
        self.batches.append(seeds)
        self.futures.append(future)
        try:
            if (ended := self.play(seeds)) is not None:
                verdicts = [Outcome(seed, "").as_dict() for seed in ended]
                answer = {"verdicts": verdicts, "seconds": len(ended) * self.seconds_per_seed}
                future.set_result(json.dumps(answer | {"host": "far", "failed": []}))
        except OSError as error:
            future.set_exception(error)
        return future


def test_each_seed_has_one_answer_although_batches_are_lost_or_end_early() -> None:
    """Some batches are lost, and the others run three seeds at most."""
    numbers = itertools.count()

    def play(seeds):
        if next(numbers) in (0, 5, 20, 21):
            raise OSError("worker gone")
        return seeds[:3]

    answers = list(run_seeds(range(200), OPTIONS, executor=Scripted(play)))
    assert sorted(answers, key=lambda each: each.seed) == [Outcome(n, "") for n in range(200)]


def test_a_seed_whose_task_is_always_lost_takes_no_other_with_it() -> None:
    """It is reported with the executor's error."""

    def play(seeds):
        if 5 in seeds:
            raise OSError("worker gone")
        return seeds

    answers = list(run_seeds(range(40), OPTIONS, executor=Scripted(play)))
    assert sorted(each.seed for each in answers) == list(range(40))
    (lost,) = (each for each in answers if isinstance(each, NoVerdict))
    assert lost == NoVerdict(5, "the executor lost its task 3 times: OSError('worker gone')")


@pytest.mark.parametrize(("seconds", "size"), [(60, 1), (1, 20), (0, executors.BATCH_SEEDS_MAX)])
def test_batches_take_the_size_that_fits_their_time(seconds: float, size: int) -> None:
    """The seeds may be endless."""
    executor = Scripted(seconds_per_seed=seconds)
    with closing(run_seeds(itertools.count(), OPTIONS, executor=executor)) as answers:
        list(itertools.islice(answers, 30))
    assert len(executor.batches[-1]) == size


@pytest.mark.parametrize(("jobs", "submitted"), [(None, 4), (7, 7)])
def test_work_in_flight_is_bounded_and_cancelled(jobs: int | None, submitted: int) -> None:
    """Only the first batch ends."""
    executor = Scripted(lambda seeds: seeds if 0 in seeds else None)
    with closing(run_seeds(range(10**12), OPTIONS, executor=executor, jobs=jobs)) as answers:
        next(answers)
    assert [each.cancelled() for each in executor.futures] == [False] + [True] * (submitted - 1)


def test_a_broken_executor_is_made_again_or_ends_the_campaign() -> None:
    """An executor that the caller has passed cannot be made again."""

    def refuse(_):
        raise BrokenExecutor("a worker died")

    assert (
        len(list(run_seeds(range(9), OPTIONS, executor=Workers(Scripted(refuse), Scripted)))) == 9
    )
    with pytest.raises(CampaignFailed, match=r"takes no task.*a worker died"):
        list(run_seeds(range(9), OPTIONS, executor=Scripted(refuse)))


def test_a_worker_with_other_sources_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """No seed runs there."""
    request_of = batch.request_of
    monkeypatch.setattr(batch, "request_of", lambda *given: request_of(*given) | {"quorate": "x"})
    monkeypatch.setattr("socket.gethostname", lambda: "far")
    wrong = pytest.raises(CampaignFailed, match=r"worker on far .* another quorate .* not x\)")
    with ThreadPoolExecutor(1) as pool, wrong:
        list(run_seeds(range(2), OPTIONS, executor=pool))


@pytest.mark.parametrize(
    ("where", "wrong"),
    [
        ("127.0.0.1:8786", "write dask://HOST:PORT, or MODULE:NAME"),
        ("tcp://127.0.0.1:8786", "write dask://HOST:PORT, or MODULE:NAME"),
        ("dask://", "write dask://HOST:PORT"),
        ("dask://127.0.0.1:port", "write dask://HOST:PORT"),
        ("dask://127.0.0.1:8786/path", "write dask://HOST:PORT"),
        ("dask://127.0.0.1:8786", r"pip install 'quorate-raft\[dask\]'"),
        ("nowhere.py:make", "FileNotFoundError"),
        ("json:nothing", "has no attribute 'nothing'"),
        ("json:loads", "TypeError"),
        ("builtins:dict", "gives a dict; name a concurrent.futures executor"),
    ],
)
def test_what_is_no_executor_is_refused(where: str, wrong: str, monkeypatch) -> None:
    """Here Dask is not installed."""
    monkeypatch.setitem(sys.modules, "distributed", None)
    monkeypatch.setattr(sys, "path", [*sys.path])
    with pytest.raises(UsageError, match=f"--on.*{wrong}"):
        workers_at(where, print)


def test_without_a_terminal_progress_is_a_line_now_and_then(monkeypatch, capsys) -> None:
    """The pauses grow to five minutes."""
    now = 0
    monkeypatch.setattr(progress.time, "monotonic", lambda: now)
    shown = progress.Progress(quiet=False)
    for now in range(1000):
        shown.update(str(now).__str__)
    assert capsys.readouterr() == ("", "10\n30\n70\n150\n310\n610\n910\n")
