"""The view that the shop wrote itself. It leaves out the signature check, which the switch does not depend on."""

import json

from django.db import transaction
from django.db.models import F
from django.http import HttpResponse
from django.utils import timezone
from django.views.decorators.csrf import csrf_exempt
from shop.models import Order, Product


@csrf_exempt
@transaction.atomic
def view(request):
    notification = json.loads(request.body)
    order = Order.objects.get(order_id=notification["order_id"])
    order.transaction_status = notification["transaction_status"]
    if order.transaction_status == "settlement" and order.paid_at is None:
        order.paid_at = timezone.now()
        Product.objects.filter(id=order.product_id).update(stock=F("stock") - 1)
    order.save()
    return HttpResponse()
