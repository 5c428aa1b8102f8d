// An Express handler on PostgreSQL, called by the provider.
import { createHmac, timingSafeEqual } from "node:crypto";
import express from "express";
import pg from "pg";

const secret = process.env.GATEWAY_WEBHOOK_SECRET;
if (!secret) throw new Error("set GATEWAY_WEBHOOK_SECRET");
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const app = express();

app.post("/webhook", express.raw({ type: () => true, limit: "10mb" }), async (request, response) => {
  const body = request.body ?? Buffer.alloc(0);
  const expected = createHmac("sha256", secret).update(body).digest();
  const signature = Buffer.from(request.get("x-signature") ?? "", "hex");
  if (signature.length !== expected.length || !timingSafeEqual(signature, expected)) return response.sendStatus(401);

  const event = JSON.parse(body.toString());
  const transaction = await pool.connect();
  try {
    await transaction.query("begin");
    const { rowCount } = await transaction.query(
      "insert into processed_webhooks (event_id, order_id, status) values ($1, $2, $3) on conflict do nothing",
      [event.id, event.order_id, event.status],
    );
    if (rowCount === 1) {
      await transaction.query("insert into ledger (event_id) values ($1)", [event.id]);
    }
    await transaction.query("commit");
    transaction.release();
  } catch (error) {
    transaction.release(true); // Closing the connection rolls back.
    throw error;
  }
  return response.json({ received: event.id });
});

app.listen(Number(process.env.PORT ?? 8001), "127.0.0.1", (error) => {
  if (error) throw error;
  console.log("waiting for the provider");
});
