import { Handlers } from "sekali-app";
import { withPg } from "sekali-app/pg";
import { payOrder } from "./orders.mjs";
import { pool } from "./pool.mjs";

// With `strict`, a handler's queries through `pool` are in the event's transaction.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool), strict: true });

// A card is captured and later settled. Other methods are only settled. BI-SNAP has other fields.
// A failed or expired attempt has no handler. Refunds, chargebacks and cancelled payments are left to you.
webhooks.each(
  "midtrans",
  ["capture", "settlement"],
  {
    name: "payTransaction",
    // Midtrans signs the status code, but not the status. Ask its status API before you ship the goods.
    when: ({ payload }) => payload.status_code === "200" && (payload.fraud_status ?? "accept") === "accept",
    lock: ({ payload }) => payload.order_id,
  },
  ({ payload }) => payOrder(payload.order_id, payload.transaction_id, payload.gross_amount, payload.currency ?? "IDR"),
);
