"""The library's tables. With models, Django migrates, flushes and dumps them with yours."""

from __future__ import annotations

from django.db import models


class Receipt(models.Model):
    id: models.CharField[str, str] = models.CharField(primary_key=True, max_length=64)
    token: models.CharField[str, str] = models.CharField(max_length=32)
    created_at: models.BigIntegerField[int, int] = models.BigIntegerField()
    outcome: models.TextField[str, str] = models.TextField()

    class Meta:
        db_table = "sekali_receipts"
        default_permissions = ()
        indexes = (models.Index(fields=["created_at"], name="sekali_receipts_age"),)


class Position(models.Model):
    id: models.CharField[str, str] = models.CharField(primary_key=True, max_length=64)
    token: models.CharField[str, str] = models.CharField(max_length=32)
    entity: models.CharField[str, str] = models.CharField(max_length=64)
    entity_order: models.TextField[str, str] = models.TextField()
    time_order: models.TextField[str, str] = models.TextField()

    class Meta:
        db_table = "sekali_positions"
        default_permissions = ()
