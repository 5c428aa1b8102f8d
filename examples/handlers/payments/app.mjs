// Moves orders through their states, and takes each paid order out of the stock once.
import express from "express";
import pg from "pg";
import { Handlers, Wait } from "sekali-app";
import { withPg } from "sekali-app/pg";

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on("error", console.error);
const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool) });

// The gateway sends no time, so the order's own state decides what an event may do.
// A payment counts even after an expiry. If the item has sold out by then, its stock becomes negative.
const UNPAID = ["PENDING", "FAILED", "EXPIRED"];
const STEPS = [
  { type: "SUCCESS", from: UNPAID, to: "PAID", stock: -1 },
  { type: "FAILED", from: ["PENDING"], to: "FAILED", stock: 0 },
  { type: "EXPIRED", from: ["PENDING", "FAILED"], to: "EXPIRED", stock: 0 },
  { type: "REFUNDED", from: ["PAID"], to: "REFUNDED", stock: 1 },
];

webhooks.each("gateway", "*", async function moveOrder(event, tx) {
  const [order] = (await tx.query("select status, sku from orders where id = $1 for update", [event.entity])).rows;
  if (!order) throw new Wait("the order is not there yet");
  if (event.type === "REFUNDED" && UNPAID.includes(order.status)) throw new Wait("the order is not paid yet");
  const step = STEPS.find(({ type, from }) => type === event.type && from.includes(order.status));
  if (!step) return;
  await tx.query("update orders set status = $1 where id = $2", [step.to, event.entity]);
  await tx.query("update inventory set stock = stock + $1 where sku = $2", [step.stock, order.sku]);
  if (step.to === "PAID") event.after(sendReceipt);
});

const sendReceipt = webhooks.task("sendReceipt", (event) => {
  console.log("a receipt for", event.entity);
});

await webhooks.migrate();
express()
  .post("/sekali", webhooks.express)
  .listen(Number(process.env.PORT ?? 8001), "127.0.0.1", (error) => {
    if (error) throw error;
    console.log("the shop is open");
  });
