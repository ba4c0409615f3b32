"""A small Django site for a team. FAULT names the scenario on v2, and is empty on v1.

Running this file creates the directory DATABASE, which both versions share. A test creates the file
"later" in it to begin the part of a scenario that follows the promotion.
"""

import os
import secrets
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.shortcuts import redirect
from django.urls import path

FAULT = os.environ.get("FAULT", "")
DATA = Path(os.environ["DATABASE"])
SCENARIO = DATA.stem

settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    LOGGING={"version": 1, "loggers": {"django": {"level": "CRITICAL"}}},
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
)
application = get_wsgi_application()


def later():
    return (DATA / "later").exists()


def page(text, status=200):
    return HttpResponse(f"<h1>{text}</h1><p>The notes of the team.</p>", status=status)


def login(request):
    response, session = redirect("/board"), secrets.token_hex(8)
    (DATA / session).write_text(request.headers["X-User"])
    response.set_cookie("session", session)
    return response


def for_users(view):
    def checked(request):
        session = DATA / request.COOKIES.get("session", "none")
        if FAULT == "logs-out":
            session.unlink(missing_ok=True)
        if not session.exists():
            return page("Forbidden", 403)
        if SCENARIO == "mail-provider" and later():
            call_provider(request.headers["X-Message"])
        return view(int(session.read_text()))

    return checked


def call_provider(message):
    """The provider rejects each message once."""
    seen = DATA / f"message-{message}"
    if not seen.exists():
        seen.touch()
        raise ConnectionError("try again later")


def board(user):
    if FAULT.startswith("migrated") and later():
        raise RuntimeError(FAULT)
    return page("Board")


def save(user):
    if FAULT == "never-saves" or FAULT == "two-users" and user < 2:
        raise RuntimeError(FAULT)
    if FAULT == "one-caller" and user == 0 or FAULT == "role" and later() and user < 3:
        return page("Forbidden", 403)
    if SCENARIO.startswith("migrated") and later() and not FAULT:
        return page("A required column is missing", 409)
    return page("Saved")


def icon(request):
    if FAULT == "rare-icon":
        raise RuntimeError(FAULT)
    return HttpResponse(b"icon", content_type="image/x-icon")


urlpatterns = [
    path("", lambda request: page("Notes")),
    path("up", lambda request: HttpResponse("ok")),
    path("touch.ico", icon),
    path("login", login),
    path("board", for_users(board)),
    path("save", for_users(save)),
]

if __name__ == "__main__":
    DATA.mkdir()
