from django.apps import AppConfig


class SekaliConfig(AppConfig):
    name = "sekali_app.django"
    label = "sekali"
