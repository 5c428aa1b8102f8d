from fastapi import FastAPI
from fastapi.responses import PlainTextResponse
from sekali_app import RefreshError

from webhooks import webhooks

app = FastAPI()
# Starlette also routes to an ASGI application, but its annotation does not say so.
app.add_route("/sekali", webhooks.asgi, methods=["POST"])  # type: ignore[arg-type]


@app.get("/checkout", response_class=PlainTextResponse)
def checkout(customer: str) -> str:
    try:
        webhooks.refresh("stripe", customer, timeout=2)
    except RefreshError as error:
        return str(error)
    return "refreshed"
