from datetime import timedelta

from celery import Celery
from celery.schedules import crontab

app = Celery("shop")  # reads CELERY_BROKER_URL
app.conf.timezone = "Europe/Berlin"
app.conf.beat_schedule = {
    "stock": {
        "task": "tasks.count_stock",
        "schedule": timedelta(seconds=30),
        "args": ["berlin"],
    },
    "report": {
        "task": "tasks.send_report",
        "schedule": crontab(hour=7, minute=30, day_of_week="mon-fri"),
        "kwargs": {"to": "sales"},
        "options": {"queue": "mail"},
    },
}


@app.task
def count_stock(warehouse):
    print(f"counting the stock in {warehouse}")


@app.task
def send_report(to):
    print(f"sending the report to {to}")
