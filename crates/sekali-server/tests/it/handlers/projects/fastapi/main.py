from fastapi import FastAPI

from webhooks import webhooks

app = FastAPI()
# Starlette also routes to an ASGI application, but its annotation does not say so.
app.add_route("/sekali", webhooks.asgi, methods=["POST"])  # type: ignore[arg-type]
