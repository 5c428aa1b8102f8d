// An Express handler on PostgreSQL, behind Sekali.
import express from "express";
import pg from "pg";
import { once, verify } from "./once.mjs";

const secret = process.env.APPLICATION_SECRET;
if (!secret) throw new Error("set APPLICATION_SECRET");
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const app = express();

app.post("/webhook", express.raw({ type: () => true, limit: "10mb" }), async (request, response) => {
  const body = request.body ?? Buffer.alloc(0);
  const key = verify(secret, request.headers, body);
  if (key === null) return response.sendStatus(401);

  const event = JSON.parse(body.toString());
  const transaction = await pool.connect();
  try {
    await transaction.query("begin");
    if (await once(transaction, key)) {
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
  console.log("waiting for Sekali");
});
