SECRET_KEY = "fake-key-of-an-example"
ALLOWED_HOSTS = ["127.0.0.1"]
INSTALLED_APPS = ["sekali_app.django", "research"]
ROOT_URLCONF = "research.webhooks"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "research.db"}}
