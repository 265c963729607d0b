def post_worker_init(worker):
    from flask_app import client, send_invoices

    worker.invoices = client.job("/jobs/invoices", send_invoices, every_ms=60_000)
    worker.invoices.open()


def worker_exit(server, worker):
    if hasattr(worker, "invoices"):
        worker.invoices.close()
