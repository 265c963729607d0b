from datetime import timedelta

from shop.cluster import client, closing_connections
from shop.models import Charge


@closing_connections()
def send_invoices(run):
    for charge in Charge.objects.filter(is_invoiced=False):
        print(f"invoice to {charge.customer}: {charge.cents}", flush=True)
        charge.is_invoiced = True
        charge.save()


invoices = client.job("/jobs/invoices", send_invoices, every_ms=timedelta(days=1))
