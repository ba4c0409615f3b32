"""A small Django shop. FAULT selects a broken build; running this file creates the database."""

import os
import time

from django.conf import settings
from django.core.wsgi import get_wsgi_application

FAULT = os.environ.get("FAULT", "")
# Only the setup may create the file, so moving it away makes the database unavailable.
MODE = "rwc" if __name__ == "__main__" else "rw"
DATABASE = f"file:{os.environ['DATABASE']}?mode={MODE}"

settings.configure(
    SECRET_KEY="another key" if FAULT == "secret-key" else "only for this test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    # The default handler renders a report of every error, which overloads a small machine.
    LOGGING={"version": 1, "loggers": {"django": {"level": "CRITICAL"}}},
    LOGIN_URL="/login",
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": DATABASE}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
)
application = get_wsgi_application()

# These imports require the settings.
from django.contrib.auth.decorators import login_required  # noqa: E402
from django.db import connection, models  # noqa: E402
from django.http import HttpResponse  # noqa: E402
from django.shortcuts import get_object_or_404, redirect  # noqa: E402
from django.urls import path  # noqa: E402
from django.utils.html import format_html_join  # noqa: E402


class Product(models.Model):
    name = models.TextField()

    class Meta:
        app_label = "shop"


def listing(products):
    items = format_html_join("", "<p>{}</p>", ([p.name] for p in products))
    return HttpResponse("<h1>Shop</h1>" + items)


def home(request):
    return listing(Product.objects.order_by("name")[:10])


def product(request, pk):
    if FAULT == "slow-query":
        # Like pg_sleep, this takes as long as a table scan without using the CPU.
        with connection.cursor() as cursor:
            connection.connection.create_function("sleep", 1, time.sleep)
            cursor.execute("SELECT sleep(3)")
    request.session["cart"] = [pk]
    return listing([get_object_or_404(Product, pk=pk)])


def cart(request):
    return listing(Product.objects.filter(pk__in=request.session.get("cart", [])))


def login(request):
    return HttpResponse("<h1>Sign in</h1>")


def account(request):
    if "customer" not in request.session:
        return redirect("/sign-in")
    return HttpResponse("<h1>Your account</h1>")


def sign_in(request):
    request.session["customer"] = True
    return redirect("/account")


def save(request):
    if FAULT == "broken-forms":
        raise RuntimeError(FAULT)
    return redirect("/account")


urlpatterns = [
    path("account", account),
    path("sign-in", sign_in),
    path("save", save),
    path("subscribe", save),
    path("", home),
    path("up", lambda request: HttpResponse("ok")),
    path("products/<int:pk>", product),
    path("checkout", login_required(cart)),
    path("login", login_required(login) if FAULT == "login-loop" else login),
]
if FAULT != "missing-url":
    urlpatterns.append(path("cart", cart))

if __name__ == "__main__":
    with connection.schema_editor() as schema:
        schema.create_model(Product)
    Product.objects.bulk_create(Product(name=f"Product {n}") for n in range(200))
