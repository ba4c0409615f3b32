import os
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

STYLE = "/static/admin/css/base.css"
APPS = ["admin", "auth", "contenttypes", "staticfiles"]

settings.configure(
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["example.com"],
    INSTALLED_APPS=[f"django.contrib.{name}" for name in APPS],
    MIDDLEWARE=["whitenoise.middleware.WhiteNoiseMiddleware"],
    STATIC_URL="/static/",
    STATIC_ROOT="static",
)


def home(request: HttpRequest) -> HttpResponse:
    return HttpResponse(f'<link rel="stylesheet" href="{STYLE}"><h1>Web</h1>')


def show(request: HttpRequest) -> HttpResponse:
    text = f"{Path.cwd().name} {os.environ['MAIL_KEY']}"
    return HttpResponse(text, content_type="text/plain")


urlpatterns = [path("", home), path("up", home), path("settings", show)]
app = get_wsgi_application()
