"""The commands of django.md, with gunicorn, a worker of actors and OpenTelemetry's SDK."""

import json
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import httpx2
import pytest

import quorate
from support.harness import PATIENCE
from support.ports import HOST, free_ports
from support.programs import Programs

pytestmark = pytest.mark.process

HISTORY = "quorate jobs history /jobs/invoices"
RUN = "quorate jobs run /jobs/invoices"


@pytest.fixture
def shop(tmp_path, hosts):
    with Programs("guides/django.md", "django_shop", tmp_path, QUORATE_SERVERS=hosts) as programs:
        yield programs


def test_the_shop_answers_the_four_questions_and_traces_an_order(shop, hosts):
    """Its job fails once, because it runs before the migration."""
    address = f"{HOST}:{free_ports(1)[0]}"
    gunicorn = shop.shown("gunicorn shop.wsgi --preload --workers 2")
    web = shop.start(*gunicorn, "--bind", address, "--no-control-socket")
    worker = shop.start(*shop.shown("quorate worker worker.py:Customer"))

    def order(customer, key):
        url, headers = f"http://{address}/orders/{customer}/tea", {"Idempotency-Key": key}
        return httpx2.post(url, headers=headers, timeout=PATIENCE, trust_env=False, verify=False)

    def paid(customer, key):
        return shop.wait(
            lambda: (it := order(customer, key)).status_code != 503 and it, "an answer"
        )

    with quorate.connect_sync(hosts) as client:
        processes = client.lock("/jobs/invoices").contenders
        shop.wait(lambda: len(processes()) == 2 and "ready: " in shop.log, "all have started")
        shop.run(RUN)
        history = client.job("/jobs/invoices").history
        shop.wait(lambda: any(it.outcome == "failed" for it in history()), "the run fails")
        assert "no such table: shop_charge" in shop.run(HISTORY)
        shop.run("python manage.py migrate")

        with ThreadPoolExecutor(4) as threads:
            repeats = list(threads.map(paid, ["ann"] * 4, ["1"] * 4))
            others = list(threads.map(paid, ["bob"] * 4, "2345"))
        assert [it.json() for it in repeats] == [{"spent": 500}] * 4
        assert sorted(it.status_code for it in others) == [200, 200, 409, 409]
        assert "500" in shop.run("quorate actors show Customer ann")

        shop.run(RUN)
        shop.wait(lambda: any(it.outcome == "ok" for it in history()), "the run succeeds")
        assert shop.log.count("invoice to ann: 500") == 1
        for process in (web, worker):
            process.terminate()
        assert [process.wait(PATIENCE) for process in (web, worker)] == [0, 0]
        assert not processes()

    with closing(sqlite3.connect(shop.home / "shop.sqlite3")) as database:
        assert database.execute("select count(*) from shop_charge").fetchall() == [(3,)]
    spans = [json.loads(line) for line in (shop.home / "spans.jsonl").read_text().splitlines()]
    names = {it["context"]["span_id"]: it["name"] for it in spans}
    run = next(it for it in spans if it["name"] == "run Customer.charge")
    trace = [it for it in spans if it["context"]["trace_id"] == run["context"]["trace_id"]]
    assert {it["name"]: names.get(it["parent_id"]) for it in trace} == {
        "POST": None,
        "lock wait": "POST",
        "lock hold": "POST",
        "call Customer.charge": "POST",
        "run Customer.charge": "call Customer.charge",
    }
    assert "job run" in names.values()


def test_the_shops_own_test_passes(shop, hosts):
    """Its client follows the fixture, and leaves the cluster in the environment alone."""
    assert "1 passed" in shop.run("pytest --import-mode=prepend")
    with quorate.connect_sync(hosts) as client:
        assert client.exists("/locks") is None
