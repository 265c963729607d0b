import signal
import sys

from celery_app import client, send_invoices


def send(run):
    send_invoices.delay(run.due).get(timeout=300)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with client.job("/jobs/invoices", send, every_ms=60_000):
    signal.pause()
