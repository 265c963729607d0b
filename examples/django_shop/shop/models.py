from django.db import models


class Order(models.Model):
    id = models.TextField(primary_key=True)
    product = models.TextField()


class Charge(models.Model):
    id = models.TextField(primary_key=True)
    customer = models.TextField()
    cents = models.IntegerField()
    is_invoiced = models.BooleanField(default=False)
