import { Handlers, Reject, Wait } from "sekali-app";
import { withPg } from "sekali-app/pg";
import { pool } from "./pool.mjs";
/** @import { Event } from "sekali-app" */

// With `strict`, a handler's queries through `pool` are in the event's transaction.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool), strict: true });

const PLANS = { price_Pro: "pro", price_Basic: "basic" }; // your prices, the best plan first
const IN_FORCE = ["trialing", "active", "past_due"]; // past_due: Stripe still retries the payment
const PACK = 100; // the credits for a one-time payment. Refunds are left to you
const CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"];

/** @param {Event} event */
const customerId = (event) => event.payload.data.object.customer;

/** @param {Event} event */
async function findCustomer(event) {
  if (!customerId(event)) throw new Reject("nobody gets this purchase; create Checkout Sessions with a customer");
  const [customer] = (await pool.query("select id, email from customers where id = $1", [customerId(event)])).rows;
  if (!customer) throw new Wait(`${customerId(event)} is not linked to a user yet`);
  return customer;
}

// An old subscription may end after a new one began, so the plan is derived from all of them.
webhooks.latest("stripe", "customer.subscription.*", { group: "subscription", lock: customerId }, async function keepPlan(event) {
  const { id, status, items } = event.payload.data.object;
  const customer = await findCustomer(event);
  const prices = items.data.map((/** @type {{ price: { id: string } }} */ item) => item.price.id);
  const plan = Object.entries(PLANS).find(([price]) => prices.includes(price))?.[1];
  if (!plan) throw new Reject(`add one of ${prices} to PLANS`);
  await pool.query(
    `insert into subscriptions (id, customer_id, plan, status) values ($1, $2, $3, $4)
     on conflict (id) do update set plan = excluded.plan, status = excluded.status`,
    [id, customer.id, plan, status],
  );

  const held = await pool.query("select plan from subscriptions where customer_id = $1 and status = any($2)", [customer.id, IN_FORCE]);
  const best = Object.values(PLANS).find((plan) => held.rows.some((row) => row.plan === plan)) ?? "free";
  await pool.query("update customers set plan = $1 where id = $2", [best, customer.id]);
});

/** @param {Event} event */
function isPaidPack(event) {
  const checkout = event.payload.data.object;
  return checkout.mode === "payment" && checkout.payment_status !== "unpaid";
}

// Two events can report one purchase, so it is recorded under the session's id.
webhooks.each("stripe", CHECKOUT, { when: isPaidPack, lock: customerId }, async function addCredits(event) {
  const customer = await findCustomer(event);
  const pack = [event.payload.data.object.id, customer.id, PACK];
  const added = await pool.query("insert into credit_packs (id, customer_id, credits) values ($1, $2, $3) on conflict do nothing", pack);
  if (added.rowCount === 0) return;
  // Add in SQL: the code that spends credits does not take the lock.
  await pool.query("update customers set credits = credits + $1 where id = $2", [PACK, customer.id]);
  event.after(sendReceipt, customer.email, PACK);
});

const sendReceipt = webhooks.task("sendReceipt", (_event, /** @type {string} */ to, /** @type {number} */ credits) => {
  console.log(`to ${to}: You bought ${credits} credits.`); // call your mailer, with the event's `key` as its idempotency key
});

/** @param {Event} event */
const hasEmail = (event) => Boolean(event.payload.data.object.email);

// Customers can change their address in Stripe's portal.
webhooks.latest("stripe", ["customer.created", "customer.updated"], { group: "customer", when: hasEmail }, async function keepEmail(event) {
  const { id, email } = event.payload.data.object;
  await pool.query("update customers set email = $1 where id = $2", [email, id]);
});
