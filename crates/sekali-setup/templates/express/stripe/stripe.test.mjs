import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Wait } from "sekali-app";
import { deliver } from "sekali-app/testing";
import { pool } from "./pool.mjs";
import { webhooks } from "./webhooks.mjs";

// The tests run in one transaction, which is rolled back.
const transaction = await pool.connect();
await transaction.query("begin");
after(async () => {
  await transaction.query("rollback");
  transaction.release();
  await pool.end();
});
await transaction.query("insert into customers (id, email) values ('cus_1', 'buyer@example.com')");
const readCustomer = async () => (await transaction.query("select plan, credits from customers where id = 'cus_1'")).rows[0];

/** Mirrors a subscription as Sekali would, delivers its event, and returns the plan. @type {(...texts: string[]) => Promise<string>} */
const subscribe = async (id, price, status, customer = "cus_1") => {
  const object = { id, customer, status, created: 1, items: { data: [{ price: { id: price } }] } };
  await transaction.query("delete from stripe_subscriptions where id = $1", [id]);
  await transaction.query("insert into stripe_subscriptions (id, customer, data) values ($1, $2, $3)", [id, customer, object]);
  await deliver(webhooks, "stripe", "customer.subscription.updated", { data: { object } }, { entity: id, transaction });
  return (await readCustomer()).plan;
};

/**
 * Delivers a Checkout Session, and returns the credits and the tasks that ran.
 *
 * @type {(type: string, id: string, status: string, mode?: string, cents?: number) => Promise<unknown[]>}
 */
const checkOut = async (type, id, status, mode = "payment", cents = 500) => {
  const object = { id, customer: "cus_1", mode, payment_status: status, amount_total: cents };
  const { tasks } = await deliver(webhooks, "stripe", `checkout.session.${type}`, { data: { object } }, { transaction });
  return [(await readCustomer()).credits, tasks];
};

test("the end of an old subscription leaves the plan of the new one", async () => {
  assert.equal(await subscribe("sub_old", "price_Pro", "active"), "pro");
  assert.equal(await subscribe("sub_new", "price_Basic", "active"), "pro");
  assert.equal(await subscribe("sub_old", "price_Pro", "canceled"), "basic");
  await assert.rejects(subscribe("sub_other", "price_Pro", "active", "cus_unknown"), Wait);
});

test("only a paid pack counts, and only once", async () => {
  assert.deepEqual(await checkOut("completed", "cs_1", "paid", "subscription"), [0, []]);
  assert.deepEqual(await checkOut("completed", "cs_2", "unpaid"), [0, []]);
  assert.deepEqual(await checkOut("completed", "cs_3", "no_payment_required"), [0, []]);
  assert.deepEqual(await checkOut("completed", "cs_4", "paid", "payment", 0), [0, []]);
  assert.deepEqual(await checkOut("async_payment_succeeded", "cs_2", "paid"), [100, ["sendReceipt"]]);
  assert.deepEqual(await checkOut("completed", "cs_2", "paid"), [100, []]);
});
