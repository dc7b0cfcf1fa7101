import os
from pathlib import Path

VERSION = int(Path("/code/version").read_text())
SECRET_KEY = "test"
TIME_ZONE = "UTC"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "notes.urls"
INSTALLED_APPS = ["notes"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"

password = Path("/run/secrets/password")
if password.exists():
    # PostgreSQL refuses the migration of a broken release.
    options = "-c default_transaction_read_only=on" if "BROKEN" in os.environ else ""
    DATABASES = {
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": "db",
            "NAME": "postgres",
            "USER": "postgres",
            "PASSWORD": password.read_text().strip(),
            "OPTIONS": {"options": options, "tcp_user_timeout": 5000},
        }
    }
