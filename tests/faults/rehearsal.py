"""Two teams use one cluster through what a year of operation brings.

    make wheel
    python tests/faults rehearsal [--minutes 40] [--seed 0]

Nodes and programs run from an installed wheel, on hosts that are network namespaces. The cluster
starts as release 0.3.0, and is upgraded, secured and divided into groups. Then all incidents
happen in the seed's order, and again until the time is over. The operator uses only commands that
the manual shows. In the last third no process ends, so that its memory can be judged.

Exit code 1 on any violation; the logs and the disks are then kept.
"""

import argparse
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path

from command_line import parser, positive

from faults.production import books, hosts, procedures, usage
from faults.production.incidents import Incidents
from faults.production.site import TEAMS, Broken, Site
from support import ROOT
from support.installation import differences, install_wheel, package_in
from support.releases import release_environ

FIRST_RELEASE = "4e41465d"  # 0.3.0
GENTLE = {"partition": 4, "pause": 3, "moves": 3, "full_disk": 1, "new_certificates": 1}
GENTLE |= {"mistaken_delete": 1}
"""The incidents that end no process, with their weights."""
ALL = GENTLE | {"kill": 5, "power_failure": 2, "reverted_volume": 1, "replaced_machine": 1}
ALL |= {"new_password": 1, "deployment_and_rollback": 1, "restore": 1}
ROUGH = {name: ALL[name] for name in ALL if name not in ("partition", "pause", "full_disk")}
"""These come first, without pauses. The others mostly wait, and have all the time afterwards."""
ROUGH_SHARE = 0.36
"""Of the time. Afterwards the newest processes have a while to fill their buffers."""
WARM_UP = ("warm_up", "new_certificates", "new_password_without_kazoo")
"""A process grows when it meets these for the first time. All may recur in the last third."""
JUDGED_SECONDS_MIN = 400
"""In a shorter last third, buffers are still filling."""
GRACE_SECONDS = 2
ALARM = re.compile(
    r"(?m)^.*(?:Traceback \(most| ERROR | CRITICAL | differed, |the call has failed).*"
)
EXPECTED = re.compile(
    "the disk is full|until a leader has repaired it|the data directory was copied|"
    "the directory is an old copy|this cluster is group 1, but the settings name no group"
)
"""The errors that incidents cause."""


class Rehearsal:
    def __init__(self, site: Site, seed: int, seconds: float) -> None:
        self.site, self._seconds, self._rng = site, seconds, random.Random(seed)
        self._incidents = Incidents(site, self._rng)
        self._begin = time.monotonic()
        self._disturbances: list[books.Disturbance] = []
        self._samples: dict[str, list[usage.Usage]] = defaultdict(list)
        self._steps: Counter[str] = Counter()

    def _spent(self) -> float:
        return time.monotonic() - self._begin

    def play(self, release: dict[str, str]) -> None:
        site, rng = self.site, self._rng
        self._step("found", lambda: procedures.found(site, release))
        for name in ("upgrade", "secure", "divide"):
            self._step(name, lambda name=name: getattr(procedures, name)(site))
        for name in rng.sample([*ALL], len(ALL)):
            self._incident(name)
        self._incidents_until(ROUGH_SHARE, ROUGH, pause_seconds_max=0)
        gentle = GENTLE | {"new_password_without_kazoo": 1}
        gentle["moves_and_back"] = gentle.pop("moves")
        if self._seconds / 3 >= JUDGED_SECONDS_MIN:
            for name in WARM_UP:
                self._incident(name)
            self._incidents_until(2 / 3, gentle)
            with self._sampling():
                self._incidents_until(1, gentle)
        else:
            self._incidents_until(1, ALL)
        self._step("audit", self._audit, waits=False)

    def _incidents_until(
        self, share: float, weights: dict[str, int], pause_seconds_max: float = 10
    ) -> None:
        while self._spent() < share * self._seconds:
            self._incident(self._rng.choices([*weights], [*weights.values()])[0])
            self.site.sleep(self._rng.uniform(0, pause_seconds_max))

    def _incident(self, name: str) -> None:
        self._step(name, getattr(self._incidents, name))

    def _step(self, name: str, action: Callable[[], object], *, waits: bool = True) -> None:
        """Afterwards every member must be in step, and all work must go on."""
        site, incidents, begin = self.site, self._incidents, time.monotonic()
        title = name.replace("_", " ").removesuffix(" without kazoo")
        print(f"{self._spent() / 60:4.1f} of {self._seconds / 60:g} min: {title}", flush=True)
        site.note(f"==== {title}")
        incidents.excused = books.OUTAGES if name in ALL else books.RESTARTS
        try:
            action()
            if waits:
                procedures.wait_for_members(site, site.nodes)
                skips_jobs = time.monotonic() < incidents.jobs_resume_at
                procedures.wait_for_work(site, without=["job"] * skips_jobs)
                procedures.probe(site, self._rng.choice(TEAMS))
        finally:
            end = time.monotonic() + GRACE_SECONDS
            self._disturbances.append(books.Disturbance(begin, end, incidents.excused))
        self._steps[title] += 1

    def _audit(self) -> None:
        site = self.site
        procedures.wait_for_work(site)
        site.stop(*(program for program in site.programs if "worker" not in program.name))
        for team in TEAMS:
            site.run_program(team, "audit")
            procedures.probe(site, team)
        shown = site.quorate("groups", "groups show")
        if "prepared" in shown:
            raise Broken(f"a transaction stays open:\n{shown}")
        site.stop(*(program for program in site.programs if program.process))
        site.stop(*site.nodes)

    @contextmanager
    def _sampling(self) -> Iterator[None]:
        services, is_over = {str(it): it.process.pid for it in self.site.running}, threading.Event()
        groups = [{*map(str, self.site.group(number))} for number in self.site.groups]

        def sample() -> None:
            with (self.site.directory / "usage.log").open("w") as log:
                # A fixed interval would beat against that at which a node returns free memory.
                while not is_over.wait(random.uniform(0.5, 1.5)):
                    found = {
                        name if pid == first else f"child {pid} of {name}": own
                        for name, first in services.items()
                        for pid, own in usage.measure(usage.family(first))
                    }
                    for title, own in usage.pooled(found, groups).items():
                        self._samples[title].append(own)
                        print(f"{self._spent():.0f}", *found[title], title, file=log)

        thread = threading.Thread(target=sample)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def _judged(self) -> dict[str, list[usage.Usage]]:
        """The samples of all but the processes that came and went."""
        most = max(map(len, self._samples.values()), default=0)
        return {name: own for name, own in sorted(self._samples.items()) if 2 * len(own) > most}

    def problems(self, *, is_complete: bool) -> list[str]:
        site = self.site
        site.read_journal()
        lines = [line for line in site.lines if is_complete or line.subject != "merging"]
        found = books.check(lines, self._incidents.losses, self._disturbances)
        found += usage.check(self._judged()) + sorted(site.undocumented)
        for log in site.logs:
            alarms = (it for it in ALARM.findall(log.read_text()) if not EXPECTED.search(it))
            found += [f"{log} has: {alarm}" for alarm in islice(alarms, 3)]
        return found

    def summary(self) -> Iterator[str]:
        told: dict[str, Counter[str]] = defaultdict(Counter)
        for line in self.site.lines:
            if line.told:
                told[line.subject.partition(" ")[0]][line.told] += 1
        yield f"\n{'calls':12}{'done':>9}{'failed':>9}{'unknown':>9}"
        for subject, own in sorted(told.items()):
            yield f"{subject:12}{own['done']:9,}{own['failed']:9,}{own['unknown']:9,}"
        if judged := self._judged():
            yield f"\n{'medians in the last third':36}{'MiB':>21}{'descriptors':>15}"
        else:
            yield "\nmemory is not judged in a run of under 20 minutes"
        for name, samples in judged.items():
            parts = usage.medians(samples)
            mib = "".join(f"{part.mib:7.1f}" for part in parts)
            yield f"{name:36}{mib}" + "".join(f"{part.descriptors:5.0f}" for part in parts)
        for title, counts in (("steps", self._steps), ("commands", self.site.commands)):
            yield f"\n{title}: " + ", ".join(f"{name} {count}" for name, count in counts.items())


def rehearse(args: argparse.Namespace) -> int:
    """In the namespaces."""
    hosts.make_network()
    site = Site(args.inside, args.inside / "installation", args.rate)
    rehearsal, problems = Rehearsal(site, args.seed, 60 * args.minutes), []
    try:
        rehearsal.play(release_environ(FIRST_RELEASE))
    except (Broken, subprocess.TimeoutExpired) as error:
        problems.append(str(error))
        site.kill(*(service for service in site.running))
    problems += rehearsal.problems(is_complete=not problems)
    print(*rehearsal.summary(), "", *problems[:50], f"problems: {len(problems)}", sep="\n")
    if problems:
        site.keep_disks()
    return int(bool(problems))


def newest_wheel() -> Path | None:
    wheels = ROOT.glob(f"dist/*-cp3{sys.version_info.minor}-*.whl")
    return max(wheels, key=lambda wheel: wheel.stat().st_mtime, default=None)


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--minutes", type=positive(float), default=40, help="at least; all incidents take about 7")
    add("--seed", type=int, default=0)
    add("--rate", type=positive(float), default=1, help="of each chore of a program, a second")
    add("--wheel", type=Path, help="default: that of `make wheel`, which must be current")
    add("--keep", action="store_true", help="keep the logs, also without a violation")
    add("--inside", type=Path, help=argparse.SUPPRESS)
    args = made.parse_args()
    if args.inside:
        return rehearse(args)
    if reason := hosts.why_impossible():
        made.error(reason)
    if not (wheel := args.wheel or newest_wheel()):
        made.error("dist has no compiled wheel for this Python: make wheel")
    directory = Path(tempfile.mkdtemp(dir=args.dir, prefix="rehearsal-")).resolve()
    install_wheel(wheel, directory / "installation")
    if not args.wheel and (changed := differences(package_in(directory / "installation"))):
        shutil.rmtree(directory)
        made.error(f"{changed[0]} has changed since the build: make wheel")
    inside = [*hosts.UNSHARE, sys.executable, *sys.orig_argv[1:], "--inside", directory]
    # Its processes end with this one, however this one ends.
    code = subprocess.call(["setpriv", "--pdeathsig", "KILL", *inside], env=os.environ)
    if code or args.keep:
        print(f"the logs are in {directory}")
    else:
        shutil.rmtree(directory)
    return code
