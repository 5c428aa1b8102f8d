import os
from pathlib import Path
from urllib.parse import urlsplit

SECRET_KEY = "fake"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
INSTALLED_APPS = ["sekali_app.django", *(name for name in ("billing", "shop") if Path(name).is_dir())]
url = urlsplit(os.environ.get("DATABASE_URL", ""))
login = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "PASSWORD": url.password}
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:], **login}}
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"
