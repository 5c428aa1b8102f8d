from django.http import HttpRequest, HttpResponse
from django.urls import path
from sekali_app import RefreshError

from webhooks import webhooks


def checkout(request: HttpRequest) -> HttpResponse:
    try:
        webhooks.refresh("stripe", request.GET["customer"], timeout=2)
    except RefreshError as error:
        return HttpResponse(str(error))
    return HttpResponse("refreshed")


urlpatterns = [path("sekali", webhooks.view), path("checkout", checkout)]
