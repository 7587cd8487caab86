"""Three JSON views: create a place, search by distance and search by vector."""

import json

from django.contrib.gis.geos import Point
from django.contrib.gis.measure import D
from django.http import JsonResponse
from django.urls import path
from pgvector.django import L2Distance

from lieux.models import Place


def create(request):
    """Create a place."""
    given = json.loads(request.body)
    place = Place.objects.create(**given | {"position": Point(given["position"], srid=4326)})
    return JsonResponse({"id": place.id})


def around(request):
    """Name the places within 5 km of a position."""
    centre = Point(json.loads(request.body), srid=4326)
    return _names(Place.objects.filter(position__dwithin=(centre, D(km=5))))


def nearest(request):
    """Name the place whose vector is the nearest to this one."""
    return _names(Place.objects.order_by(L2Distance("vector", json.loads(request.body)))[:1])


def _names(places):
    return JsonResponse([place.name for place in places], safe=False)


urlpatterns = [path(view.__name__, view) for view in (create, around, nearest)]
