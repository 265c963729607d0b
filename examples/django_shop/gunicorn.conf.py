def post_worker_init(worker):
    from shop import jobs, traces

    traces.set_up()
    worker.invoices = jobs.invoices.open()


def worker_exit(server, worker):
    if hasattr(worker, "invoices"):
        worker.invoices.close()
