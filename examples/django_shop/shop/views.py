from django.db import transaction
from django.http import JsonResponse
from django.views.decorators.http import require_POST

import quorate
from shop.actors import Customer
from shop.cluster import client
from shop.models import Order

STOCK, PRICE = 3, 500


@require_POST
def order(request, customer, product):
    if not (key := request.headers.get("Idempotency-Key")):
        return JsonResponse({"error": "send an Idempotency-Key"}, status=400)
    order_id = f"{customer}/{product}/{key}"
    try:
        with client.lock("/locks/stock", key=product, timeout_ms=2000), transaction.atomic():
            if Order.objects.filter(product=product).exclude(id=order_id).count() >= STOCK:
                return JsonResponse({"error": "sold out"}, status=409)
            Order.objects.get_or_create(id=order_id, product=product)
        handle = client.actor(customer, Customer, idempotency_key=order_id, timeout_ms=10_000)
        return JsonResponse({"spent": handle.call(Customer.charge, PRICE)})
    except quorate.TimedOut, quorate.OutcomeUnknown, quorate.HoldLost:
        return JsonResponse({"error": "try again with the same key"}, status=503)
