"""A site with a login and a form. With a file named "broken", saving fails with status 200."""

from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.middleware.csrf import get_token
from django.urls import path
from django.utils.html import escape

DATA = Path("/var/lib/web")

settings.configure(
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["example.com"],
    SECURE_SSL_REDIRECT=True,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    SESSION_COOKIE_SECURE=True,
    CSRF_COOKIE_SECURE=True,
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
)


def form(request: HttpRequest, field: str, status: str = "") -> HttpResponse:
    return HttpResponse(f"""<!doctype html><title>Notes</title>
        <img src="https://elsewhere.example.com/pixel"><p role="status">{escape(status)}</p>
        <form method="post">
        <input type="hidden" name="csrfmiddlewaretoken" value="{get_token(request)}">
        <label>{field} <input name="{field}"></label><button>Submit</button></form>""")


def login(request: HttpRequest) -> HttpResponse:
    if request.POST.get("password") != "test":
        return form(request, "password")
    request.session["user"] = "tester"
    return HttpResponseRedirect("/note")


def note(request: HttpRequest) -> HttpResponse:
    if "user" not in request.session:
        return HttpResponseRedirect("/")
    file = DATA / "note"
    if request.method != "POST":
        return form(request, "note", file.read_text() if file.exists() else "")
    if Path("broken").exists():
        return form(request, "note", "Could not save")
    file.write_text(request.POST["note"])
    return HttpResponseRedirect("/note")


urlpatterns = [path("", login), path("note", note)]
site = get_wsgi_application()


def app(environ: dict[str, Any], start_response: Any) -> Any:
    if not environ.get("HTTP_USER_AGENT", "").lower().startswith(("dona", "dodona")):
        headers = {name: value for name, value in environ.items() if name.startswith("HTTP_")}
        with open(DATA / "requests", "a") as log:
            request = f"{environ['REQUEST_METHOD']} {environ['PATH_INFO']}"
            log.write(f"{Path.cwd().name} {request} {headers}\n")
    return site(environ, start_response)
