import json
import logging
import signal
from datetime import UTC, datetime, timedelta

import billing
from apscheduler.schedulers.blocking import BlockingScheduler

import quorate

PATH = "/schedules/invoices"
client = quorate.connect_sync()
log = logging.getLogger("invoices")


def remember(started, ended):
    client.set(PATH, json.dumps([str(started), str(ended)]).encode())


def send_invoices():
    due = datetime.now(UTC).replace(second=0, microsecond=0)
    previous = str(due - timedelta(minutes=1))
    with client.lock(PATH).if_free() as hold:
        if hold is None:
            return
        data = client.get(PATH).data
        started, ended = json.loads(data) if data else (previous, previous)
        if started >= str(due):
            return  # another scheduler was quicker
        if ended < previous:
            log.warning("no run was completed between %s and %s", ended, due)
        remember(due, ended)
        billing.send_invoices(due)
        remember(due, due)


scheduler = BlockingScheduler(timezone=UTC)
scheduler.add_job(send_invoices, "cron", second="0", misfire_grace_time=30)
signal.signal(signal.SIGTERM, signal.default_int_handler)
try:
    scheduler.start()
except KeyboardInterrupt:
    scheduler.shutdown()  # waits for a run
