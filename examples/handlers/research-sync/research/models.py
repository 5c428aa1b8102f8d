from __future__ import annotations

from django.db import models


class Document(models.Model):
    id: models.CharField[str, str] = models.CharField(primary_key=True, max_length=128)
    version: models.BigIntegerField[int, int] = models.BigIntegerField()
    event_id: models.TextField[str, str] = models.TextField()
    content_hash: models.TextField[str, str] = models.TextField()
    summary: models.TextField[str, str] = models.TextField(blank=True)


class Author(models.Model):
    document: models.ForeignKey[Document, Document] = models.ForeignKey(Document, on_delete=models.CASCADE)
    name: models.TextField[str, str] = models.TextField()
