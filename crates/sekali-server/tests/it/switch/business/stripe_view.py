"""The view that the business wrote itself. It leaves out the signature check, which the switch does not depend on."""

import json

from billing.models import Account, ProcessedEvent
from django.db import transaction
from django.db.models import F
from django.http import HttpResponse
from django.views.decorators.csrf import csrf_exempt


@csrf_exempt
@transaction.atomic
def view(request):
    event = json.loads(request.body)
    _, is_new = ProcessedEvent.objects.get_or_create(stripe_event_id=event["id"])
    if is_new and event["type"] == "invoice.paid":
        customer = event["data"]["object"]["customer"]
        Account.objects.filter(stripe_customer_id=customer).update(credits=F("credits") + 100)
    return HttpResponse()
