"""A team's notebook behind a login. BUILD selects a version; running this file migrates
the database."""
import os
import time
from collections import Counter
from typing import Any

from django.conf import settings
from django.core.wsgi import get_wsgi_application

BUILD = os.environ.get("BUILD", "").split(",")
DATA = os.environ["DATA"]


def add_version(get_response: Any) -> Any:
    def middleware(request: Any) -> Any:
        response = get_response(request)
        response["X-Version"] = os.environ["VARIANT"]
        return response

    return middleware


settings.configure(
    SECRET_KEY="only for tests",
    ALLOWED_HOSTS=[os.environ["SITE_HOST"]],
    ROOT_URLCONF=__name__,
    LOGIN_URL="/login",
    # The default error reports and password hashes overload a small machine.
    LOGGING={"version": 1, "loggers": {"django": {"level": "CRITICAL"}}},
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    EMAIL_BACKEND="django.core.mail.backends.filebased.EmailBackend",
    EMAIL_FILE_PATH=DATA + "/mail",
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": DATA + "/site.sqlite3"}},
    INSTALLED_APPS=["django.contrib." + name for name in ("auth", "contenttypes", "sessions")],
    MIDDLEWARE=[
        __name__ + ".add_version",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
)
application = get_wsgi_application()

# These imports require the settings.
from django.contrib import auth  # noqa: E402
from django.contrib.auth.decorators import login_required  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402
from django.core.mail import send_mail  # noqa: E402
from django.core.management import call_command  # noqa: E402
from django.db import connection, models  # noqa: E402
from django.http import Http404, HttpResponse  # noqa: E402
from django.shortcuts import get_object_or_404  # noqa: E402
from django.urls import path  # noqa: E402
from django.utils.html import format_html  # noqa: E402

PAGE = """<!doctype html><html><title>Notebook</title><body><h1>{}</h1>
<a href="/">Home</a> <a href="/login">Log in</a></body></html>"""

news_requests: Counter[tuple[str, int]] = Counter()  # by address and second


class Note(models.Model):  # type: ignore[misc]
    owner = models.ForeignKey(User, models.CASCADE)
    text = models.TextField()
    if "new-column" in BUILD:
        pinned = models.BooleanField(default=False)

    class Meta:
        app_label = "notes"


def page(text: str, status: int = 200) -> Any:
    return HttpResponse(format_html(PAGE, text), status=status)


def fail_in(build: str) -> None:
    if build in BUILD:
        raise RuntimeError(build)


def home(request: Any) -> Any:
    number = request.GET.get("page", "1")
    if "fixes" in BUILD:
        number = int(number)
    return page(f"Welcome to page {number}")


def news(request: Any) -> Any:
    """Like nginx's limit_req, each instance counts by itself and rejects with 503."""
    key = (request.headers.get("X-Forwarded-For", ""), int(time.time()))
    news_requests[key] += 1
    if news_requests[key] > 2:
        return page("Unavailable", 503)
    return page("News")


def login(request: Any) -> Any:
    if request.method != "POST":
        return page("Log in")
    user = auth.authenticate(username=request.POST["user"], password=request.POST["password"])
    if user is None:
        return page("Wrong password", 401)
    auth.login(request, user)
    return page("Logged in")


def comment(request: Any) -> Any:
    if "fixes" in BUILD and "captcha" not in request.POST:
        return page("Solve the CAPTCHA", 400)
    return page("Thank you")


def contact(request: Any) -> Any:
    send_mail("Contact", request.POST["text"], "site@example.com", ["team@example.com"])
    return page("Sent")


def listing(request: Any) -> Any:
    if "empty-page" in BUILD:
        return HttpResponse()
    if "missing-page" in BUILD:
        raise Http404
    return page(f"Your notes: {Note.objects.filter(owner=request.user).count()}")


def create(request: Any) -> Any:
    text = request.POST["text"]
    if not text:
        return page("The text is required")
    if "fixes" in BUILD and len(text) < 3:
        return page("Too short", 400)
    fail_in("broken-save")
    Note.objects.create(owner=request.user, text=text)
    return page("Saved")


def show(request: Any, pk: int) -> Any:
    note = Note.objects.filter(pk=pk).first()
    if note is None:
        return page("No such note")
    if "fixes" in BUILD:
        note = Note.objects.get(pk=pk, owner=request.user)
    fail_in("broken-page")
    return page("Note: " + note.text)


def autosave(request: Any, pk: int) -> Any:
    note = get_object_or_404(Note, pk=pk)
    note.text = request.POST["text"]
    note.save()
    return page("Saved")


def desk(request: Any) -> Any:
    """A parameter selects the handler."""
    if request.GET["_action"] == "rename":
        fail_in("broken-handler")
        request.user.first_name = request.POST["text"]
        request.user.save()
    return page("Done")


def export(request: Any) -> Any:
    """Every version fails on a title that is not ASCII."""
    return page(f"Exported {len(request.POST['text'].encode('ascii'))} bytes")


urlpatterns = [
    path("", home),
    path("news", news),
    path("login", login),
    path("comments", comment),
    path("contact", login_required(contact)),
    path("notes", login_required(listing)),
    path("notes/new", login_required(create)),
    path("notes/<int:pk>", login_required(show)),
    path("notes/<int:pk>/autosave", login_required(autosave)),
    path("desk", login_required(desk)),
    path("export", login_required(export)),
]
if "fixes" not in BUILD:
    urlpatterns.append(path("xmlrpc", lambda request: page("Pong")))

if __name__ == "__main__" and "new-column" in BUILD:
    with connection.schema_editor() as schema:
        schema.add_field(Note, Note._meta.get_field("pinned"))
elif __name__ == "__main__":
    call_command("migrate")
    with connection.schema_editor() as schema:
        schema.create_model(Note)
    for n in range(1, 5):
        member = User.objects.create_user(f"user{n}", password=os.environ["PASSWORD"])
        Note.objects.create(pk=n, owner=member, text="Order flour")
