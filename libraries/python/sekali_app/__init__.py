"""Webhook handlers that run once for each event, in order, in the transaction of your ORM.

`Handlers` is in the module of your database layer: `sekali_app.django`, `sekali_app.sqlalchemy` or `sekali_app.dbapi`.
"""

from ._event import Event, Reject, Response, Wait
from ._refresh import RefreshError
from ._scope import outside

__all__ = ["Event", "RefreshError", "Reject", "Response", "Wait", "outside"]
