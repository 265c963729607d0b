"""Machines that run each program of the guide, started by the commands that the page shows."""

import configparser
import http.client
import re
import shlex
import shutil
import sys
from pathlib import Path
from urllib.parse import quote

import pytest

from faults.guide.stage import Machine, Program, Stage
from support import ROOT
from support.harness import PATIENCE
from support.ports import HOST, free_ports

PAGE = ROOT / "docs" / "guides/applications.md"


def shown(stage: Stage, text: str, *more: str, **environ: str) -> Program:
    """The page's command that contains this text."""
    (line,) = re.findall(rf"^    (.*{re.escape(text)}.*)$", PAGE.read_text(), re.MULTILINE)
    name, *arguments = shlex.split(line)
    command = [str(Path(sys.executable).with_name(name)), *arguments, *more]
    reloads = name in ("uvicorn", "gunicorn")
    return Program(command, {"QUORATE_SERVERS": stage.cluster.servers} | environ, reloads)


def web(stage: Stage, framework: str, port: int) -> Machine:
    if framework == "fastapi":
        return Machine([shown(stage, "uvicorn fastapi_app", f"--host={HOST}", f"--port={port}")])
    options = f"--bind={HOST}:{port}", "--no-control-socket"
    return Machine([shown(stage, "gunicorn flask_app", *options)])


def post(port: int, customer: str, seconds: float = PATIENCE) -> int:
    """Ask for an export; returns the status code, or 0 without an answer."""
    connection = http.client.HTTPConnection(HOST, port, timeout=seconds)
    try:
        connection.request("POST", f"/exports/{quote(customer)}")
        return connection.getresponse().status
    except OSError, http.client.HTTPException:
        return 0
    finally:
        connection.close()


def broker(stage: Stage) -> str:
    """Start a Redis that keeps nothing on disk; returns its URL."""
    if not (program := shutil.which("redis-server")):
        pytest.skip("no redis-server here: make applications")
    (port,) = free_ports(1)
    redis = stage.start(Program([program, "--bind", HOST, "--port", str(port), "--save", ""]))
    stage.callback(redis.kill)
    stage.wait(lambda: "Ready to accept connections" in stage.log, "Redis listens")
    return f"redis://{HOST}:{port}"


def celery(stage: Stage, url: str, name: str) -> Machine:
    urls = {"CELERY_BROKER_URL": url, "CELERY_RESULT_BACKEND": url}
    worker = shown(stage, "celery_app worker", f"--hostname={name}", **urls)
    return Machine([worker, shown(stage, "python celery_schedule.py", **urls)])


def apscheduler(stage: Stage) -> Machine:
    return Machine([shown(stage, "python apscheduler_app.py")])


def crontab(stage: Stage) -> Program:
    """The crontab's line, with the shell and the variables that cron gives it."""
    setting, line = (stage.home / "crontab").read_text().splitlines()
    name, value = setting.split("=")
    return Program(["/bin/sh", "-c", line.split(None, 5)[5]], {"SHELL": "/bin/sh", name: value})


def unit(stage: Stage, name: str) -> Program:
    """A service's ``ExecStart`` and ``Environment``."""
    parser = configparser.ConfigParser(interpolation=None)
    parser.read(stage.home / name)
    variable, value = parser["Service"]["Environment"].split("=")
    return Program(shlex.split(parser["Service"]["ExecStart"]), {variable: value}, is_unit=True)
