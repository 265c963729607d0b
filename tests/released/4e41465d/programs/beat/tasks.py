"""A Celery application whose broker is a folder, with one file for each message."""

from celery import Celery

app = Celery("shop", broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "sent", "data_folder_out": "sent"}
app.conf.beat_scheduler = "quorate.beat.Scheduler"
app.conf.beat_schedule = {"stock": {"task": "tasks.count_stock", "schedule": 0.5}}
