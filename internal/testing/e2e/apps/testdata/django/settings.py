"""Settings of a site that consists of Django's admin."""
import os

SECRET_KEY = "only for tests"
ALLOWED_HOSTS = [os.environ.get("ALLOWED_HOST", os.environ["SITE_HOST"])]
ROOT_URLCONF = "urls"
STATIC_URL = "/static/"
STATIC_ROOT = "static"
STATICFILES_STORAGE = "django.contrib.staticfiles.storage." + os.environ.get(
    "STORAGE", "StaticFilesStorage"
)
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ.get("DATABASE", os.environ["DATA"] + "/site.sqlite3"),
    }
}
INSTALLED_APPS = [
    "django.contrib." + name
    for name in ("admin", "auth", "contenttypes", "sessions", "messages", "staticfiles")
]
MIDDLEWARE = [
    "whitenoise.middleware.WhiteNoiseMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]
