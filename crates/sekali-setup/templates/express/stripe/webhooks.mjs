import { Handlers, Reject, Wait } from "sekali-app";
import { withPg } from "sekali-app/pg";
import { planOf } from "./plan.mjs";
import { pool } from "./pool.mjs";
/** @import { Event } from "sekali-app" */

// A handler's queries through `pool` are in the event's transaction.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool) });

const PACK = 100; // the credits for a one-time payment. Refunds are left to you
const CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"];

/** @param {Event} event */
const customerId = (event) => event.payload.data.object.customer;

// An old subscription may end after a new one began, so the plan is derived from all of them.
// Imports call this too, and would drop a task, so it schedules none.
webhooks.latest("stripe", "customer.subscription.*", { group: "subscription" }, async function derivePlan(event) {
  const id = customerId(event);
  const { rows } = await pool.query("select data from stripe_subscriptions where customer = $1", [id]);
  if (rows.length === 0) throw new Reject("the mirror lacks this subscription; does Sekali write to this database?");
  const { plan, subscription } = planOf(rows.map((row) => row.data));

  const updated = await pool.query("update customers set plan = $1, subscription_id = $2 where id = $3", [plan, subscription?.id, id]);
  if (subscription && updated.rowCount === 0 && event.waited < 3600) throw new Wait(`${id} is not linked to a user yet`);
});

/** @param {Event} event */
async function findCustomer(event) {
  if (!customerId(event)) throw new Reject("nobody gets this purchase; create Checkout Sessions with a customer");
  const [customer] = (await pool.query("select id, email from customers where id = $1", [customerId(event)])).rows;
  if (!customer) throw new Wait(`${customerId(event)} is not linked to a user yet`);
  return customer;
}

/** @param {Event} event */
function isPaidPack(event) {
  const checkout = event.payload.data.object;
  return checkout.mode === "payment" && checkout.payment_status === "paid" && checkout.amount_total !== 0;
}

// Two events can report one purchase, so it is recorded under the session's id.
webhooks.each("stripe", CHECKOUT, { when: isPaidPack }, async function addCredits(event) {
  const customer = await findCustomer(event);
  const pack = [event.payload.data.object.id, customer.id, PACK];
  const added = await pool.query("insert into credit_packs (id, customer_id, credits) values ($1, $2, $3) on conflict do nothing", pack);
  if (added.rowCount === 0) return;
  // Add in SQL: your other code may spend credits at the same time.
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
