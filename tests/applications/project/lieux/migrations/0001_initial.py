"""Create the table and its extensions, as the GeoDjango and pgvector guides recommend."""

from django.contrib.gis.db import models
from django.contrib.postgres.operations import CreateExtension
from django.db import migrations
from pgvector.django import HnswIndex, VectorExtension, VectorField


class Migration(migrations.Migration):
    """The initial migration."""

    operations = (
        CreateExtension("postgis"),
        VectorExtension(),
        migrations.CreateModel(
            "Place",
            [
                ("id", models.BigAutoField(primary_key=True)),
                ("name", models.TextField()),
                ("vector", VectorField(dimensions=3)),
                ("position", models.PointField(geography=True)),
            ],
        ),
        migrations.AddIndex(
            "Place", HnswIndex(name="similar", fields=["vector"], opclasses=["vector_l2_ops"])
        ),
    )
