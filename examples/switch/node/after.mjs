// An Express handler on PostgreSQL, behind Sekali.
import express from "express";
import pg from "pg";
import { Handlers } from "sekali-app";
import { withPg } from "sekali-app/pg";

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool) });

webhooks.each("gateway", "*", async function record(event, tx) {
  await tx.query("insert into ledger (event_id) values ($1)", [event.id]);
  return { received: event.id };
});

await webhooks.migrate();
const app = express().post("/webhook", webhooks.express);
app.listen(Number(process.env.PORT ?? 8001), "127.0.0.1", (error) => {
  if (error) throw error;
  console.log("waiting for Sekali");
});
