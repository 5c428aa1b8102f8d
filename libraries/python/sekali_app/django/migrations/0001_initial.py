from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="Receipt",
            fields=[
                ("id", models.CharField(primary_key=True, serialize=False, max_length=64)),
                ("token", models.CharField(max_length=32)),
                ("created_at", models.BigIntegerField()),
                ("outcome", models.TextField()),
            ],
            options={
                "db_table": "sekali_receipts",
                "default_permissions": (),
                "indexes": [models.Index(fields=["created_at"], name="sekali_receipts_age")],
            },
        ),
        migrations.CreateModel(
            name="Position",
            fields=[
                ("id", models.CharField(primary_key=True, serialize=False, max_length=64)),
                ("token", models.CharField(max_length=32)),
                ("entity", models.CharField(max_length=64)),
                ("entity_order", models.TextField()),
                ("time_order", models.TextField()),
            ],
            options={"db_table": "sekali_positions", "default_permissions": ()},
        ),
    )
