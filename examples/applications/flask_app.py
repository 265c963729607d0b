import billing
from flask import Flask

import quorate

app = Flask(__name__)
client = quorate.connect_sync()


@app.post("/exports/<customer>")
@client.lock("/locks/export", timeout_ms=2000)
def export(customer):
    return billing.export(customer)


@app.errorhandler(quorate.LockBusy)
def busy(error):
    return "another export is running", 409


@app.errorhandler(quorate.TimedOutUnreachable)
def unreachable(error):
    return "try again later", 503


def send_invoices(run):
    billing.send_invoices(run.due)
