"""Celery beat sends its entry through a job, which any client can see and pause.

python main.py
"""

import os
import subprocess
import sys
import time
from pathlib import Path

import quorate
from quorate.testing import QuorateServer

sent = Path("sent")
sent.mkdir()
with QuorateServer() as server, quorate.connect_sync(server.hosts, session_timeout_ms=30_000) as client:
    command = [sys.executable, "-m", "celery", "-A", "tasks", "beat"]
    with subprocess.Popen(command, env=os.environ | {"QUORATE_SERVERS": server.hosts}) as beat:
        try:
            while len(list(sent.iterdir())) < 2:
                assert beat.poll() is None
                time.sleep(0.05)
            job = client.job("/jobs/celery/shop/stock")
            assert job.pause()
        finally:
            beat.terminate()
    dues = [run.due for run in job.history() if run.outcome == "ok"]
    assert len(set(dues)) == len(dues) > 0
