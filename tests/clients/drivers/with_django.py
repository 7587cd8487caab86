"""A typical workload for Django."""

from __future__ import annotations

import os
from typing import Any

import django
from django.conf import settings
from work import PASSWORD, SCHEMA, TEXT, do

os.environ["APP_PASSWORD"] = PASSWORD
block: dict[str, Any] = {}
exec(TEXT, block)  # noqa: S102  # the example of `db.show`
settings.configure(DATABASES=block["DATABASES"])
django.setup()

from django.db import connection, models  # noqa: E402  # after its settings
from django.db import transaction as atomic  # noqa: E402  # the same


class Stay(models.Model):
    """A stay in a hospital."""

    ward = models.TextField()

    class Meta:
        """The location of the model's table."""

        app_label = "stays"
        db_table = f'"{SCHEMA}"."stays"'


def connected() -> object:
    """Connect with the documented settings."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_user")
        return cursor.fetchone()


def transaction() -> object:
    """Commit a hundred objects, and roll back another to a savepoint."""
    with connection.cursor() as cursor:
        cursor.execute(f'CREATE TABLE "{SCHEMA}".stays (id bigserial PRIMARY KEY, ward text)')
    with atomic.atomic():
        Stay.objects.bulk_create(Stay(ward=f"Pédiatrie {n}") for n in range(100))
        savepoint = atomic.savepoint()
        Stay.objects.create(ward="Urgences")
        atomic.savepoint_rollback(savepoint)
    return Stay.objects.count()


def streamed() -> object:
    """Read in chunks, running other queries between them."""
    return sum(Stay.objects.filter(pk=stay.pk).exists() for stay in Stay.objects.iterator(10))


do(connected, transaction, streamed)
