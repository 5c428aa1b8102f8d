import express from "express";
import { webhooks } from "./webhooks.mjs";

const app = express().use(express.json()).post("/sekali", webhooks.express);
app.get("/checkout", async (request, response) => {
  const refresh = webhooks.refresh("stripe", String(request.query.customer), { timeoutMs: 2000 });
  response.send(await refresh.then(() => "refreshed", String));
});
app.listen(Number(process.env.PORT), "127.0.0.1");
