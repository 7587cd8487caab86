"""The application's only model: a place."""

from django.contrib.gis.db import models
from pgvector.django import VectorField


class Place(models.Model):
    """A name, a vector and a position."""

    name = models.TextField()
    vector = VectorField(dimensions=3)
    position = models.PointField(geography=True)
