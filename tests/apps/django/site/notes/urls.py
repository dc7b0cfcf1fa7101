from django.conf import settings
from django.http import HttpResponse
from django.urls import path

from notes.models import Note


def write(request, number):
    Note.objects.get_or_create(id=number)
    return HttpResponse()


def count(request):
    return HttpResponse(Note.objects.exclude(worker_version=None).count())


def version(request):
    """One number if the worker has the same version."""
    versions = {settings.VERSION, Note.objects.latest("id").worker_version}
    return HttpResponse(" ".join(map(str, versions)))


urlpatterns = [
    path("write/<int:number>", write),
    path("count", count),
    path("version", version),
]
