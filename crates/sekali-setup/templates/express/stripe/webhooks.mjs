import { Handlers, Reject } from "sekali-app";
import { withPg } from "sekali-app/pg";
import { planOf, purchasesOf } from "./billing-rules.mjs";
import { pool } from "./pool.mjs";

// A handler's queries through `pool` are in the event's transaction.
// On the page after Checkout, and when you link an account late, await webhooks.refresh("stripe", customer.id).
// If that fails, go on: the payment's webhook does the same work.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, url: process.env.SEKALI_URL, database: withPg(pool) });

const CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"];

function startTime() {
  const start = process.env.BILLING_START ?? "";
  if (!/^\d{1,10}$/.test(start)) throw new Error("set BILLING_START to the Unix time, in seconds, from which purchases give credits");
  return Number(start);
}

// Gets the customer's whole state after each change of plan or money, and returns what it has changed.
webhooks.latest("stripe", "sekali.customer", { name: "updateAccount" }, async (event) => {
  const [state, start] = [event.payload, startTime()];
  const [customer] = (await pool.query("select id, email, plan from customers where id = $1", [state.customer.id])).rows;
  if (!customer) return []; // `refresh` catches up when the account is linked

  const changes = [];
  const plan = planOf(state);
  if (plan !== customer.plan) {
    await pool.query("update customers set plan = $1 where id = $2", [plan, customer.id]);
    changes.push(`plan: ${customer.plan} -> ${plan}`);
  }

  for (const { id, credits, isOld } of purchasesOf(state, start)) {
    const [grant] = (await pool.query("select credits from credit_grants where id = $1", [id])).rows;
    if (!grant) await pool.query("insert into credit_grants (id, credits) values ($1, $2)", [id, credits]);
    // Your earlier code has granted an old purchase, so only its later changes move credits.
    const difference = credits - (grant?.credits ?? (isOld ? credits : 0));
    if (difference === 0) continue;

    if (grant) await pool.query("update credit_grants set credits = $1 where id = $2", [credits, id]);
    // Add in SQL, since your other code may spend credits now.
    await pool.query("update customers set credits = credits + $1 where id = $2", [difference, customer.id]);
    changes.push(`credits: ${difference > 0 ? "+" : ""}${difference} for ${id}`);
    if (!grant) event.after(sendReceipt, customer.email, difference);
  }
  return changes;
});

const sendReceipt = webhooks.task("sendReceipt", (_event, /** @type {string} */ to, /** @type {number} */ credits) => {
  console.log(`to ${to}: You bought ${credits} credits.`); // call your mailer, with the event's `key` as its idempotency key
});

/** @param {import("sekali-app").Event} event */
function isGuestPurchase(event) {
  const session = event.payload.data.object;
  return session.mode === "payment" && session.payment_status !== "unpaid" && !session.customer;
}

// A purchase without a customer is in no state, so it becomes a dead letter.
webhooks.each("stripe", CHECKOUT, { name: "rejectGuest", when: isGuestPurchase }, () => {
  throw new Reject("nobody gets this purchase; create Checkout Sessions with a customer");
});
