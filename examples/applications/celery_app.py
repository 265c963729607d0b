import billing
from celery import Celery

import quorate

app = Celery()  # reads CELERY_BROKER_URL and CELERY_RESULT_BACKEND
client = quorate.connect_sync()


@app.task
@client.lock("/locks/invoices")
def send_invoices(due):
    billing.send_invoices(due)
