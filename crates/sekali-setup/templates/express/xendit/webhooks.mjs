import { Handlers } from "sekali-app";
import { withPg } from "sekali-app/pg";
import { payOrder } from "./orders.mjs";
import { pool } from "./pool.mjs";

// A handler's queries through `pool` are in the event's transaction.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool) });

// A failed or expired attempt has no handler, so it changes nothing. Refunds and chargebacks are left to you.
webhooks.each(
  "xendit",
  ["PAID", "SETTLED"],
  { name: "payInvoice", lock: ({ payload }) => payload.external_id },
  ({ payload }) => payOrder(payload.external_id, payload.id, payload.paid_amount, payload.currency),
);

webhooks.each(
  "xendit",
  "payment.capture",
  { name: "payRequest", when: ({ payload }) => payload.data.status === "SUCCEEDED", lock: ({ payload }) => payload.data.reference_id },
  // A partial capture is less than was requested.
  ({ payload: { data } }) => payOrder(data.reference_id, data.payment_id, data.captures?.[0]?.capture_amount ?? data.request_amount, data.currency),
);
