from django.db import models


class Customer(models.Model):
    """A user's plan and credits. Link it to your user, and create it together with the customer at Stripe."""

    id = models.CharField(primary_key=True, max_length=255)  # cus_…
    email = models.EmailField()
    plan = models.CharField(max_length=32, default="free")
    subscription_id = models.CharField(max_length=255, null=True)  # the one that pays for the plan
    credits = models.IntegerField(default=0)


class CreditPack(models.Model):
    id = models.CharField(primary_key=True, max_length=255)  # of the Checkout Session
    customer = models.ForeignKey(Customer, models.CASCADE)
    credits = models.IntegerField()
