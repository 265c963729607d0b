# ruff: noqa: RUF012
from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name="Charge",
            fields=[
                ("id", models.TextField(primary_key=True, serialize=False)),
                ("customer", models.TextField()),
                ("cents", models.IntegerField()),
                ("is_invoiced", models.BooleanField(default=False)),
            ],
        ),
        migrations.CreateModel(
            name="Order",
            fields=[
                ("id", models.TextField(primary_key=True, serialize=False)),
                ("product", models.TextField()),
            ],
        ),
    ]
