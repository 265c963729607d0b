"""Replaces the guide's ``billing`` module and commands: work that writes each step to a journal."""

import json
import os
import random
import signal
import sys
import time
from contextlib import closing, suppress
from datetime import UTC, datetime

STEP_SECONDS = 0.05


def send_invoices(due):
    second = int(due.timestamp())
    # Every fourth run outlasts the period, so a successor that came too early would meet it.
    _work("invoices", second, _after(0.4 if second % 4 else 1.3))


def export(customer):
    if customer.startswith("slow"):
        _work("exports", 0, lambda: os.path.exists("finish"))  # noqa: PTH110
    else:
        _work("exports", 0, _after(0.2))
    return f"exported {customer}"


def mailer():
    """Runs until SIGTERM, and a little longer."""
    ends = []
    signal.signal(signal.SIGTERM, lambda *_: ends.append(_after(0.2)))
    _work("mailer", 0, lambda: ends and ends[0]())


def _after(seconds):
    end = time.monotonic() + seconds
    return lambda: time.monotonic() >= end


def _work(name, due, is_done):
    run = f"{name} {due} {os.getpid()} {time.monotonic()}"
    with open(os.environ["JOURNAL"], "ab", buffering=0) as journal:  # noqa: PTH123
        while not is_done():
            journal.write(f"{run} {time.monotonic()} step\n".encode())
            time.sleep(STEP_SECONDS)
        journal.write(f"{run} {time.monotonic()} end\n".encode())


def _claimed_due():
    """Print the record of ``--once-per``. On a busy machine the clock cannot tell the period."""
    # This runs every second, and the client takes three times as long to import.
    from faults.wire_session import SessionOver, WireSession
    from quorate.protocol.zookeeper import OpCode
    from quorate.protocol.zookeeper_client import get

    servers, data = os.environ["QUORATE_SERVERS"].split(","), None
    with closing(WireSession(servers, random.Random(), print)) as session:
        while data is None:
            with suppress(SessionOver):
                data = session.read(get(OpCode.GET_DATA, b"/jobs/invoices/__job__")).data()
    claim = json.loads(data)["last"]
    if os.getsid(int(claim["by"].rpartition(":")[2])) != os.getsid(0):
        sys.exit("another machine has taken over")
    os.write(1, b"record: " + data + b"\n")
    return claim["due_ms"] / 1000


if __name__ == "__main__":
    if sys.argv[1] == "mailer":
        mailer()
    else:
        due = _claimed_due() if "QUORATE_SERVERS" in os.environ else time.time()
        send_invoices(datetime.fromtimestamp(due, UTC))
