import { type Event, Handlers, Reject, Wait } from "sekali-app";
import { withPrisma } from "sekali-app/prisma";
import { planOf, type Subscription } from "./plan";
import { prisma } from "./prisma";

// A handler's queries through `prisma` are in the event's transaction.
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPrisma(prisma) });

const PACK = 100; // the credits for a one-time payment. Refunds are left to you
const CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"];

const customerId = (event: Event): string | null => event.payload.data.object.customer;

// An old subscription may end after a new one began, so the plan is derived from all of them.
// Imports call this too, and would drop a task, so it schedules none.
webhooks.latest("stripe", "customer.subscription.*", { name: "derivePlan", group: "subscription" }, async (event) => {
  const id: string = event.payload.data.object.customer;
  const rows = await prisma.stripeSubscription.findMany({ where: { customer: id } });
  if (rows.length === 0) throw new Reject("the mirror lacks this subscription; does Sekali write to this database?");
  const { plan, subscription } = planOf(rows.map((row) => row.data as Subscription));

  const updated = await prisma.customer.updateMany({ where: { id }, data: { plan, subscriptionId: subscription?.id ?? null } });
  if (subscription && updated.count === 0 && event.waited < 3600) throw new Wait(`${id} is not linked to a user yet`);
});

async function findCustomer(event: Event) {
  const id = customerId(event);
  if (!id) throw new Reject("nobody gets this purchase; create Checkout Sessions with a customer");
  const customer = await prisma.customer.findUnique({ where: { id } });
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
  if (await prisma.creditPack.findUnique({ where: { id } })) return;
  await prisma.creditPack.create({ data: { id, customerId: customer.id, credits: PACK } });
  // Add in SQL: your other code may spend credits at the same time.
  await prisma.customer.update({ where: { id: customer.id }, data: { credits: { increment: PACK } } });
  event.after(sendReceipt, customer.email, PACK);
});

const sendReceipt = webhooks.task("sendReceipt", (_event, to: string, credits: number) => {
  console.log(`to ${to}: You bought ${credits} credits.`); // call your mailer, with the event's `key` as its idempotency key
});

const hasEmail = (event: Event) => Boolean(event.payload.data.object.email);

// Customers can change their address in Stripe's portal.
webhooks.latest("stripe", ["customer.created", "customer.updated"], { name: "keepEmail", group: "customer", when: hasEmail }, async (event) => {
  const { id, email } = event.payload.data.object;
  await prisma.customer.updateMany({ where: { id }, data: { email } });
});
