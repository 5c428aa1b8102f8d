"""Keeps each document, with its authors, as its newest event describes it."""

import os

from django.urls import path
from sekali_app import Event
from sekali_app.django import Handlers

from .models import Author, Document

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"])
urlpatterns = [path("sekali", webhooks.view)]


# One group covers the retraction too, so a late update cannot bring a document back.
@webhooks.latest("research", "research.document.*")
def keep_document(event: Event) -> None:
    if event.type == "research.document.retracted":
        Document.objects.filter(id=event.entity).delete()
        return
    data, content_hash = event.payload["data"], event.payload["source"]["content_hash"]
    document = Document(event.entity, event.version, event.id, content_hash, data.get("summary") or "")
    document.save()
    Author.objects.filter(document=document).delete()
    Author.objects.bulk_create(Author(document=document, name=name) for name in data.get("authors") or [])
