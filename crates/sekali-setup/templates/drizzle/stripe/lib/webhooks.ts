import { eq, sql } from "drizzle-orm";
import { type Event, Handlers, Reject, Wait } from "sekali-app";
import { withDrizzle } from "sekali-app/drizzle";
import { creditPacks, customers } from "./billing";
import { db } from "./db"; // your Drizzle client
import { stripeSubscriptions } from "./mirror";
import { planOf } from "./plan";

// A handler's queries through `db` are in the event's transaction.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withDrizzle(db) });

const PACK = 100; // the credits for a one-time payment. Refunds are left to you
const CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"];

const customerId = (event: Event): string | null => event.payload.data.object.customer;

// An old subscription may end after a new one began, so the plan is derived from all of them.
// Imports call this too, and would drop a task, so it schedules none.
webhooks.latest("stripe", "customer.subscription.*", { name: "derivePlan", group: "subscription" }, async (event) => {
  const id: string = event.payload.data.object.customer;
  const rows = await db.select().from(stripeSubscriptions).where(eq(stripeSubscriptions.customer, id));
  if (rows.length === 0) throw new Reject("the mirror lacks this subscription; does Sekali write to this database?");
  const { plan, subscription } = planOf(rows.map((row) => row.data));

  const isLinked = (await db.$count(customers, eq(customers.id, id))) > 0;
  if (subscription && !isLinked && event.waited < 3600) throw new Wait(`${id} is not linked to a user yet`);
  await db.update(customers).set({ plan, subscriptionId: subscription?.id ?? null }).where(eq(customers.id, id));
});

async function findCustomer(event: Event) {
  const id = customerId(event);
  if (!id) throw new Reject("nobody gets this purchase; create Checkout Sessions with a customer");
  const [customer] = await db.select().from(customers).where(eq(customers.id, id));
  if (!customer) throw new Wait(`${id} is not linked to a user yet`);
  return customer;
}

function isPaidPack(event: Event) {
  const checkout = event.payload.data.object;
  return checkout.mode === "payment" && checkout.payment_status === "paid" && checkout.amount_total !== 0;
}

// Two events can report one purchase, so it is recorded under the session's id.
webhooks.each("stripe", CHECKOUT, { name: "addCredits", when: isPaidPack }, async (event) => {
  const { id } = event.payload.data.object;
  const customer = await findCustomer(event);
  if (await db.$count(creditPacks, eq(creditPacks.id, id))) return;
  await db.insert(creditPacks).values({ id, customerId: customer.id, credits: PACK });
  // Add in SQL: your other code may spend credits at the same time.
  await db.update(customers).set({ credits: sql`${customers.credits} + ${PACK}` }).where(eq(customers.id, customer.id));
  event.after(sendReceipt, customer.email, PACK);
});

const sendReceipt = webhooks.task("sendReceipt", (_event, to: string, credits: number) => {
  console.log(`to ${to}: You bought ${credits} credits.`); // call your mailer, with the event's `key` as its idempotency key
});

const hasEmail = (event: Event) => Boolean(event.payload.data.object.email);

// Customers can change their address in Stripe's portal.
webhooks.latest("stripe", ["customer.created", "customer.updated"], { name: "keepEmail", group: "customer", when: hasEmail }, async (event) => {
  const { id, email } = event.payload.data.object;
  await db.update(customers).set({ email }).where(eq(customers.id, id));
});
