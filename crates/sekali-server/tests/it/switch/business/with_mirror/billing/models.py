from django.db import models


class Account(models.Model):
    email = models.EmailField(unique=True)
    stripe_customer_id = models.CharField(max_length=255, unique=True, null=True)
    subscription_id = models.CharField(max_length=255, null=True)
    plan = models.CharField(max_length=32, default="free")
    credits = models.IntegerField(default=0)


class ProcessedEvent(models.Model):
    """The events that the old view has finished."""

    stripe_event_id = models.CharField(max_length=255, unique=True)


class CreditedInvoice(models.Model):
    """Add this model. Stripe can report one invoice under two event ids."""

    id = models.CharField(primary_key=True, max_length=255)
