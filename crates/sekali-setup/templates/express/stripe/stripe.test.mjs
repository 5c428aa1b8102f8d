import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { Reject } from "sekali-app";
import { deliver } from "sekali-app/testing";
import { planOf, purchasesOf } from "./billing-rules.mjs";
import { pool } from "./pool.mjs";
import { webhooks } from "./webhooks.mjs";

const CASES = JSON.parse(readFileSync(new URL("billing-cases.json", import.meta.url), "utf8"));

// The tests run in one transaction, which is rolled back.
const transaction = await pool.connect();
await transaction.query("begin");
after(async () => {
  await transaction.query("rollback");
  transaction.release();
  await pool.end();
});

/** @param {import("./billing-rules.mjs").State} state */
function describe(state) {
  try {
    const purchases = purchasesOf(state, 1000).map(({ id, credits, isOld }) => `${id} ${credits}${isOld ? " old" : ""}`);
    return [planOf(state), ...purchases].join(", ");
  } catch (error) {
    return error instanceof Reject ? "rejected" : String(error);
  }
}

for (const { about, state, expected } of CASES.rules) test(about, () => assert.equal(describe(state), expected));

test("each difference is booked once", async () => {
  process.env.BILLING_START = "1000";
  await transaction.query("insert into customers (id, email) values ('cus_1', 'buyer@example.com')");
  for (const step of CASES.history) {
    const { changes, tasks } = await deliver(webhooks, "stripe", "sekali.customer", step.state, { transaction });
    const [customer] = (await transaction.query("select plan, credits from customers where id = 'cus_1'")).rows;
    assert.deepEqual([changes, `${customer.plan} ${customer.credits}`, tasks.length], [step.changes, step.account, step.receipts]);
  }
});

test("nothing runs without a start time in seconds", async () => {
  for (const start of ["", "2027-01-01", "1798761600000"]) {
    process.env.BILLING_START = start;
    await assert.rejects(deliver(webhooks, "stripe", "sekali.customer", CASES.history[0].state, { transaction }), /BILLING_START/);
  }
});

test("a purchase without a customer is rejected", async () => {
  const object = { mode: "payment", payment_status: "paid", customer: null };
  await assert.rejects(deliver(webhooks, "stripe", "checkout.session.completed", { data: { object } }, { transaction }), Reject);
});
