SECRET_KEY = "fake-key-for-tests"
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "sekali_app.django"]
DATABASES = {alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for alias in ("default", "billing")}
