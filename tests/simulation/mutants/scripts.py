"""Scenarios for mutants that few random runs catch; each catches its mutant within a few seeds.

The seed only draws latencies and timeouts. ``support.seeded_runs.scripted`` reads the short form.
"""

_WORKER = "settings timeout=500ms hangup=100ms"
_ACTORS = f"workload actors; duration 2s; 1 0s {_WORKER}; 4 0s settings timeout=3s caller; "
_TWO_WORKERS = f"{_ACTORS}2 0s {_WORKER}; "
_JOBS = "workload jobs; duration 6s; "
_GROUPS = "workload groups; groups 2; duration 3s; "
_LOST = "workload lost-groups; groups 2; duration 4s; 1 1s give d1 2; "
_STALLED_MOVE = (
    "workload moving-locks; groups 2; duration 4s; 2 0s settings entry=1 timeout=1500ms; "
    "2 0s use permit 4s; 1 1s move 2 2500ms"
)
_FOUNDED = "workload cells; nodes 3; set founding 1; 1 1.5s write a 1; "
_LOGGED = "workload cells; nodes 3; duration 4s; set snapshot_bytes_min 30000; " + "".join(
    f"1 {1_000 + 100 * n}ms write a {n}; " for n in range(12)
)
_LATE_DECIDE = (
    f"{_GROUPS}1 0s settings timeout=10s; 1 1s pause when=prepared for=1500ms; "
    "1 1s transfer a1 a2 10"
)


def _during_a_claim(fault: str) -> str:
    """Each occurrence meets the fault one round trip later, so one has its claim in flight."""
    faults = "; ".join(f"1 {4_050 + 4_200 * n}ms {fault}" for n in range(4))
    return f"{_JOBS}duration 19s; 1 0s job every=4s; 1 1s lag for=18s by=100ms; {faults}"


_FEEDS = "workload feeds; nodes 1; duration 3s; 1 0s settings operator; "
_CHILDREN = " ".join(f"put:/f/a/x{n}" for n in range(20))


_PAUSED_CLAIMS = (  # each pause comes a little later after its request, so one meets the claim
    "workload operated-jobs; duration 26s; 1 0s job every=9s; 1 1s lag for=25s by=100ms; "
    + "; ".join(
        f"1 {2_000 + 3_000 * n}ms request; 1 {2_400 + 3_100 * n}ms suspend for=700ms"
        for n in range(8)
    )
)
_LEASED = (  # node 1 must lead, as it does with some seeds
    "workload cells; duration 4s; set lease_percent 123; set election_timeout_ms 500; "
    "set promise_ms 500; "
)


SCRIPTS = {
    # leases
    "leases-from-the-echo": (
        f"{_LEASED}nodes 3; at 2.5s clog-inbound 1; at 2.65s isolate-outbound 1; "
        "at 2.95s unclog 2 1; at 2.96s isolate 1; at 2.96s reset-links 1"
    ),
    "promises-from-the-last-tick": (
        f"{_LEASED}nodes 3; duration 5s; at 2s isolate 3; at 3s pause 2; at 3.4s resume 2; "
        "at 3.401s heal; at 3.401s isolate 1; at 3.402s reset-links 1"
    ),
    "candidates-are-not-bound": (
        f"{_LEASED}nodes 3; duration 5s; at 2s isolate 3; at 3s pause 2; at 3.45s resume 2; "
        "at 3.451s heal; at 3.451s isolate 1; at 3.452s reset-links 1"
    ),
    "voters-start-without-a-promise": (
        f"{_LEASED}nodes 3; at 2s isolate 3; at 3s heal; at 3s isolate 1; at 3s kill 2; "
        "at 3.01s restart 2"
    ),
    "transfers-while-followers-hold-leases": f"{_LEASED}nodes 3; at 3s isolate 3; at 3s transfer 1",
    "grants-without-a-promise": (  # node 3 comes back with a later term, in which it found no votes
        f"{_LEASED}nodes 3; duration 6s; set promise_ms 150; at 3s reset-links 1; "
        "at 3s strike-leader isolate 300ms; at 3s strike-when promises 3 isolate 0s 9s; "
        "at 5s heal; at 5s isolate 2"
    ),
    "holders-trust-the-last-tick": (
        f"{_LEASED}nodes 3; at 2.5s pause 2; at 2.5s isolate 2; 3 3.2s write a 1; at 3.6s resume 2"
    ),
    "any-two-nodes-are-a-quorum": (
        f"{_LEASED}nodes 5; set promise_ms 40; at 2.5s reset-links 1; at 2.5s partition 1,2 3,4,5"
    ),
    "releases-uncommitted-barriers": (
        f"{_LEASED}nodes 5; clients 30; at 3s partition 1,2 3,4,5; at 3.3s kill 1; "
        + "; ".join(f"{n} {3_000 + 8 * n}ms write a {n}" for n in range(5, 31, 5))
    ),
    "holders-keep-leases-across-configurations": (
        f"{_LEASED}nodes 3; spares 2; at 3s replace-members 1,2 4,5; at 3.06s isolate 2; "
        "at 3.06s kill 1"
    ),
    # actors
    "saves-without-the-hold": (
        f"{_ACTORS}4 0.8s get ann; 1 1s stall for=100ms; 4 1s deposit ann; 4 1.02s depose ann"
    ),
    "saves-over-any-version": f"{_ACTORS}4 1s deposit ann; 4 1.1s set ann; 4 1.2s deposit ann",
    "deletes-a-message-after-its-save": (
        f"{_ACTORS}4 0.8s get ann; 4 0.8s get ben; 4 1s transfer ann ben think=200ms mail; "
        "1 1.2s deafen for=300ms; 1 1.4s kill for=50ms"
    ),
    "sets-an-alarm-after-its-save": (
        f"{_ACTORS}4 0.8s get ann; 1 1s deafen for=100ms; 4 1s promise ann after=200ms; "
        "4 1.05s kill for=10ms; 1 1.05s kill for=50ms"
    ),
    "saves-no-answers": (
        f"{_ACTORS}4 0.8s get ann; 4 1s mute for=300ms; 4 1s deposit ann; 4 1.2s drop"
    ),
    "calls-an-actor-again-when-in-doubt": (
        f"{_ACTORS}3 0s settings patience=100ms caller; 3 0.8s get ann; 3 1s mute for=150ms; "
        "3 1s deposit ann"
    ),
    "repeats-a-forgotten-call": (
        f"{_ACTORS}4 0.8s get ann; 4 1s mute for=300ms; 4 1s deposit ann; 1 1.05s clock ahead=1h; "
        "1 1.05s deposit ann; 4 1.2s drop"
    ),
    "serves-calls-for-another-hold": (
        f"{_TWO_WORKERS}duration 3s; 4 0.8s get ann; 4 1s delay for=1.5s; 4 1s deposit ann; "
        "4 1s pause ann for=700ms; 4 1.7s deposit ann"
    ),
    "keeps-older-connections": (
        f"{_ACTORS}4 0.8s get ann; 4 1s delay for=500ms; 4 1s deposit ann; 4 1.01s strand; "
        "4 1.3s deposit ann"
    ),
    "leaves-awaited-queries-out": (
        f"{_ACTORS}4 1s audit ann ben think=50ms; 4 1s audit ben ann think=50ms"
    ),
    "commits-without-checking-reads": (
        f"{_TWO_WORKERS}duration 3s; 4 1s audit ann ben cat ben think=150ms; 4 1.1s drop ann; "
        "4 1.12s deposit ben"
    ),
    "answers-from-an-outdated-copy": (
        f"{_TWO_WORKERS}4 1s transfer ann ben cat dee think=100ms; 4 1.32s delay ann for=400ms; "
        "4 1.5s get ben; 4 1.5s get cat; 4 1.5s get dee"
    ),
    "accepts-a-callee-that-joined-twice": (
        f"{_TWO_WORKERS}4 1s transfer ann ben ben ben think=130ms; 4 1.1s drop ann"
    ),
    # jobs
    "claims-without-the-guard": _during_a_claim("depose"),
    "overwrites-a-newer-record": (
        f"{_JOBS}duration 7s; 1 0s job every=1s work=900ms; 1 1.2s cut for=2s; "
        "1 3s lag for=4s by=150ms; 2 5.1s job every=100ms work=90ms"
    ),
    "runs-although-its-hold-is-over": _during_a_claim("pause for=1.2s"),
    "runs-after-closing": _during_a_claim("leave for=1s"),
    "keeps-an-unused-claim": _during_a_claim("leave for=1s"),
    "overlooks-a-late-pause": _PAUSED_CLAIMS,
    "gives-back-no-request": _PAUSED_CLAIMS,
    "hands-over-a-long-run": (
        f"{_JOBS}duration 9s; 1 0s job every=1s work=16s; 2 0.9s job every=1s; 1 2s deafen for=1.5s"
    ),
    "takes-silence-for-death": (
        f"{_JOBS}duration 12s; 1 0s job every=1s work=5s; 2 0.9s job every=1s; 1 6s cut for=4s"
    ),
    "backdates-a-new-schedule": f"{_JOBS}1 0s job every=2s; 1 3.5s job every=100ms",
    "forgets-with-its-record": f"{_JOBS}1 0s job every=1s; 1 2.5s erase",
    "trusts-its-own-clock": f"{_JOBS}1 0s job every=1s; 1 2.5s clock behind=2h",
    "waits-a-year-for-its-record": f"{_JOBS}1 0s job every=1s; 1 2.5s postdate",
    "stops-at-a-refusal": f"{_JOBS}1 0s job every=1s; 1 2.5s forbid for=1s",
    "follows-a-clock-back": (
        f"{_JOBS}1 0s job every=1s; 1 3.2s clock behind=0.7s; 1 3.2s leave for=10ms"
    ),
    # groups
    "foreign-path-is-missing": f"{_GROUPS}1 1s zookeeper 1 k2",
    "one-session-for-all": _GROUPS + "; ".join(f"1 1s race k1 k2 think={n}ms" for n in range(6)),
    "version-instead-of-zxid": (
        f"{_GROUPS}1 1s create x1; 2 1.2s copy x1 k2 think=300ms; 1 1.3s delete x1; "
        "1 1.3s create x1; 1 1.3s sync k2"
    ),
    "no-read-locks": (
        f"{_GROUPS}1 1s pause when=prepared for=300ms; 1 1s copy k1 k2; 2 1.1s set k1; "
        "2 1.1s sync k2"
    ),
    "parent-not-locked": (
        f"{_GROUPS}1 1s pause when=decided for=300ms; 1 1s toggle x1 k2; 2 1.1s sync k2; "
        "2 1.1s census cells k2"
    ),
    "abort-not-recorded": _LATE_DECIDE,
    "participant-aborts-alone": _LATE_DECIDE,
    "outcome-forgotten-early": (
        f"{_GROUPS}1 0s settings request=300ms; 1 1s outage when=decided for=1.5s; "
        "1 1s transfer a1 a2 5"
    ),
    "client-aborts-on-a-guess": (
        f"{_GROUPS}1 0s settings request=300ms; 1 1s deafen when=decide for=600ms; "
        "1 1s transfer a1 a2 5"
    ),
    "any-write-renews-lease": _STALLED_MOVE,
    "probe-ignores-seal": _STALLED_MOVE,
    "ephemerals-not-claimed": (
        "workload moving-locks; groups 2; duration 4s; 2 0s settings entry=1 timeout=1500ms; "
        "2 0s register; 1 1s move 2"
    ),
    "joins-with-old-roster": (
        "workload regrouping; groups 3; duration 3s; 1 1s add 3 pause when=prepared for=300ms; "
        "2 1.1s protect cells 1"
    ),
    "empty-group-serves": f"{_LOST}1 2s lose 1 mount empty for=1s",
    "recovered-group-serves": f"{_LOST}1 0.9s copy 1; 1 2s lose 1 restore",
    "oldest-map-wins": f"{_LOST}1 0.9s copy 1; 1 1.5s put d1; 1 2s lose 1 restore",
    "written-off-group-serves": f"{_LOST}1 2s lose 2 write-off returns",
    "heir-keeps-its-zxid": (
        f"{_LOST}duration 16s; 1 1.5s lose 2 recover; 2 5s hold d1; 1 6s lose 2 write-off; "
        "3 15s hold d1"
    ),
    "shard-escapes-the-wait": (
        f"{_LOST}1 1.3s copy 2; 2 0s settings timeout=2s hangup=0s; 2 1.9s hold d1 for=3s; "
        "1 2s lose 2 restore; 3 2.5s give d1 1; 3 2.5s hold d1"
    ),
    "empty-group-settles": (
        f"{_LOST}duration 8s; 2 1.5s put d1 d2; 2 2s outage when=decided for=5s; 2 2s put d1 d2; "
        "1 2.2s lose 2 mount empty for=4s"
    ),
    # members
    "gives-a-used-id-away": (
        f"{_FOUNDED}spares 1; duration 16s; at 2s add-member 4; at 6s remove-member 4; "
        "at 9s reinstall 4"
    ),
    "obeys-another-cluster": (  # the others follow node 1 until its successor has listened
        f"{_FOUNDED}set election_timeout_ms 4000; duration 17s; at 2s prefer 1 2; "
        "at 13s crash 1; at 13s recover 2 1; "
        + "; ".join(f"at {16_100 + 20 * n}ms prefer 1 1" for n in range(1, 10))
    ),
    "replaces-a-running-member": (
        f"{_FOUNDED}spares 1; duration 11s; at 2s move 2 4; at 8s heal; at 9s add-member 4"
    ),
    "takes-a-lost-answer-for-a-refusal": (
        f"{_FOUNDED}duration 4s; at 2s link-quality loss=0.2; "
        + "; ".join(f"at {2_000 + 50 * n}ms prefer 1 {n % 2}" for n in range(20))
    ),
    "leaves-before-its-removal-is-committed": (
        f"{_FOUNDED}duration 8s; at 2s prefer 1 2; at 3s slow-disk 2 200; at 3s slow-disk 3 200; "
        "at 3s remove-member 1"
    ),
    "founds-alone-without-listening": (
        f"{_FOUNDED}nodes 1; spares 2; duration 12s; at 4s add-member 2; at 5s add-member 3; "
        "at 8s unmount 1"
    ),
    "founds-with-a-majority": (  # a founder that runs would dial the others first
        f"{_FOUNDED}duration 10s; at 3s kill 3; at 3s unmount 1; at 3s unmount 2; at 8s restart 3"
    ),
    "believes-no-hello": (
        f"{_FOUNDED}duration 4s; at 2s move 1; at 2s move 2; at 2s move 3; "
        "at 2s settings 1 corrected; at 2.1s kill 1; at 2.2s restart 1"
    ),
    # sessions
    "syncs-without-a-quorum": (
        "workload tree; nodes 3; duration 3s; 1 1s create /a 1; 2 1s get /a; 3 1s get /a; "
        "at 2s isolate 3; 1 2s set /a 2; 2 2.1s sync /a ; get /a; 3 2.1s sync /a ; get /a"
    ),
    "keeps-expired-sessions": (
        "workload tree; duration 6s; 1 0s open 600ms; 1 1s create /a 1; 1 1.1s sleep 4s; "
        "1 5.5s get /a"
    ),
    # merging values
    "drops-updates-in-silence": (
        "workload merging; duration 6s; 1 1s update 1; 1 1.5s cut for=3s; 1 1.6s update 2; "
        "1 1.7s update 3; 2 2s seal"
    ),
    "seals-over-a-lost-replica": (
        "workload merging; duration 6s; 1 1s update 1; 1 1.5s cut for=3s; 1 1.6s update 2; "
        "1 1.7s kill for=9s; 2 2s seal"
    ),
    "forgets-relayed-deltas-with-a-quorum": (
        "workload merging; nodes 3; duration 8s; 1 0s reach 1; 2 0s reach 1; 1 1.5s split 1; "
        "1 5s update 1; 1 5.5s update 2; 1 6s crash for=9s; 2 6.1s split 0; 2 7s update 1"
    ),
    # disks
    "tries-a-failed-fsync-again": (
        f"{_LOGGED}at 1.45s fail-sync 2; at 3s crash 2; at 3.1s restart 2"
    ),
    "takes-a-wiped-node-back": (  # before the first marks, which would also give it away
        "workload cells; nodes 3; duration 5s; at 0.5s isolate 3; 1 0.55s write a 1; "
        "at 0.9s wipe 2; at 0.9s heal; at 0.9s partition 1 2,3; at 1s restart 2"
    ),
    "trusts-what-a-damaged-node-acknowledged": (
        f"{_LOGGED}at 3s kill 2; {'at 3s rot 2 wal; ' * 6}at 3.1s restart 2"
    ),
    "feed-ignores-a-later-login": f"{_FEEDS}1 0s write secret:/f/a; 2 1s mirror /f; 2 2s login",
    "feed-takes-a-push-after-a-timeout": (
        f"{_FEEDS}1 0s write put:/f; 1 1s mirror /g; 2 0s settings request=100ms; "
        "2 2s deafen for=150ms; 2 2s mirror /f; 1 2.05s write put:/f/a"
    ),
    "feed-cursor-passes-unread-batches": (
        f"{_FEEDS}2 1s mirror /f think=2s; 1 2s write put:/f; 2 2.1s reopen"
    ),
    "feed-walks-below-a-hidden-parent": (
        f"{_FEEDS}1 0s write {_CHILDREN}; 1 1s mirror /g; 2 1s lag for=2s by=50ms; 2 2s mirror /f; "
        f"1 2.12s write secret:/f/a {_CHILDREN}"
    ),
}
