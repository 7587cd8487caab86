"""A GeoDjango project, with the settings that `db.show --driver django` gives for 6432."""

import json
import secrets
from pathlib import Path

_login = json.loads(Path(__file__).with_name("login.json").read_text(encoding="utf-8"))

SECRET_KEY = secrets.token_hex()
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "lieux.urls"
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.gis",
    "django.contrib.postgres",
    "lieux",
]
DATABASES = {
    "default": {
        "ENGINE": "django.contrib.gis.db.backends.postgis",
        "NAME": _login["dbname"],
        "USER": _login["user"],
        "PASSWORD": _login["password"],
        "HOST": _login["host"],
        "PORT": _login["port"],
        "OPTIONS": {"sslmode": _login["sslmode"], "sslrootcert": _login["sslrootcert"]},
        "CONN_MAX_AGE": None,
        "DISABLE_SERVER_SIDE_CURSORS": True,
    }
}
# Without DEBUG, Django shows no error of a view.
LOGGING = {
    "version": 1,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"]},
}
