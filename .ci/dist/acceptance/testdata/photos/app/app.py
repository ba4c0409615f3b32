"""A Django site that stores uploads, and has an RQ worker process each."""
import os
from pathlib import Path

from django.conf import settings
from django.core.files.storage import default_storage
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path
from django.views.static import serve
from redis import Redis
from rq import Queue

from library.jobs import identify, process

settings.configure(
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["example.com"],
    INSTALLED_APPS=["library"],
    MEDIA_ROOT=str(Path("uploads").absolute()),
)
queue = Queue(connection=Redis.from_url(os.environ["REDIS_URL"]))


def home(request: HttpRequest) -> HttpResponse:
    return HttpResponse('<h1>Photos</h1><a href="/about">About</a>')


def about(request: HttpRequest) -> HttpResponse:
    return HttpResponse("<h1>About</h1>", status=500 if Path("broken").exists() else 200)


def state(request: HttpRequest) -> HttpResponse:
    return HttpResponse(identify(), content_type="text/plain")


def upload(request: HttpRequest) -> HttpResponse:
    file = request.FILES["file"]
    queue.enqueue(process, default_storage.save(file.name, file), job_timeout=3600)
    return HttpResponse(status=201)


urlpatterns = [
    path("", home),
    path("up", home),
    path("about", about),
    path("state", state),
    path("upload", upload),
    path("uploads/<path:path>", serve, {"document_root": settings.MEDIA_ROOT}),
]
app = get_wsgi_application()
