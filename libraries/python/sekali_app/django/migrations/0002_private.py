from django.apps.registry import Apps
from django.db import migrations
from django.db.backends.base.schema import BaseDatabaseSchemaEditor

from sekali_app._store import REVOKE_PUBLIC


def revoke_public(_apps: Apps, editor: BaseDatabaseSchemaEditor) -> None:
    if editor.connection.vendor == "postgresql":
        editor.execute(REVOKE_PUBLIC)


class Migration(migrations.Migration):
    dependencies = (("sekali", "0001_initial"),)

    operations = (migrations.RunPython(revoke_public, migrations.RunPython.noop),)
