from django.urls import path

from webhooks import webhooks

urlpatterns = [path("sekali", webhooks.view)]
