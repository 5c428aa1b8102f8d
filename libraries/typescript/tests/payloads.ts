// package.test.ts compiles this file. It never runs.
import { type AfterOptions, type Database, type Event, type Handler, Handlers, type LatestOptions, type Options, type Task, Wait } from "sekali-app";
import type Stripe from "stripe";

type Tx = { save(id: string, value: string | number): Promise<void> };
declare const database: Database<Tx>;
declare const stripe: Stripe;
declare function log(error: unknown, fields: { id: string; handler: string | null }): void;

const webhooks = new Handlers({ secret: "fake", database, onError: (error, { event, handler }) => log(error, { id: event.id, handler }) });

// A function declares the type of its own event.

type InvoicePaid = Event<Stripe.InvoicePaidEvent>;

const sendReceipt = webhooks.task("sendReceipt", (event: InvoicePaid, to: string) => {
  // @ts-expect-error
  event.payload.data.object.amount_payed;
  return `${to} has paid ${event.payload.data.object.amount_paid}`;
});

webhooks.each("stripe", "invoice.paid", async (event: InvoicePaid, tx) => {
  const invoice = event.payload.data.object;
  if (event.waited < 600) throw new Wait("the customer is not there yet");
  await tx.save(event.id, invoice.amount_paid);
  if (invoice.customer_email) event.after(sendReceipt, invoice.customer_email);
  // @ts-expect-error
  event.after(sendReceipt, invoice.customer_email);
  // @ts-expect-error
  event.json.data.object.amount_payed;
});

webhooks.after("stripe", "invoice.paid", { when: (event: InvoicePaid) => event.payload.livemode }, (event: InvoicePaid) => event.payload.data.object.total);

// The second type argument declares it for a handler and all of its options.

type SubscriptionEvent = Stripe.CustomerSubscriptionUpdatedEvent | Stripe.CustomerSubscriptionDeletedEvent;

webhooks.latest<Stripe.Subscription, SubscriptionEvent>(
  "stripe",
  ["customer.subscription.updated", "customer.subscription.deleted"],
  {
    when: (event) => event.payload.livemode,
    by: (event) => event.payload.data.object.customer as string,
    lock: (event) => event.payload.data.object.id,
    prepare: (event) => stripe.subscriptions.retrieve(event.payload.data.object.id),
  },
  (event, tx, subscription) => tx.save(event.payload.data.object.id, subscription.status),
);

webhooks.latest<string, SubscriptionEvent>(
  "stripe",
  "customer.subscription.*",
  {
    // @ts-expect-error
    when: (event) => event.payload.live,
    // @ts-expect-error
    by: (event) => event.payload.data.object.costumer,
    // @ts-expect-error
    lock: (event) => event.payload.data.object.costumer,
    // @ts-expect-error
    prepare: (event) => event.payload.data.object.created,
  },
  // @ts-expect-error
  (event) => event.payload.data.object.amount_paid,
);

webhooks.each<undefined, Stripe.Event>("stripe", "*", { name: "narrow" }, async ({ payload }, tx) => {
  if (payload.type === "invoice.paid") await tx.save(payload.id, payload.data.object.amount_paid);
  // @ts-expect-error
  payload.data.object.amount_paid;
});

// Handlers without the types of payloads compile too.

webhooks.each<number>("shop", "*", { prepare: (event) => event.payload.anything }, (event, tx, prepared) => tx.save(event.payload.anything, prepared.toFixed()));
// @ts-expect-error
webhooks.each<number>("shop", "*", { prepare: () => "text" }, () => {});
webhooks.each("shop", "*", { prepare: async () => 1 }, (_event, _tx, prepared) => prepared.toFixed());

// The type of one function's event does not spread to the others.
const addCredits = (event: InvoicePaid) => event.payload.data.object.total;
webhooks.each("stripe", "invoice.paid", { lock: (event) => event.payload.data.object.customer }, addCredits);
webhooks.latest("stripe", "invoice.paid", { when: (event: InvoicePaid) => event.payload.livemode }, (event) => event.payload.anything);

const afterOptions: AfterOptions = { when: (event) => event.payload.anything };
const options: Options<number> = { ...afterOptions, prepare: () => 1 };
const latestOptions: LatestOptions<number> = { ...options, by: (event) => event.payload.anything };
const handler: Handler<Tx, number> = (event) => event.payload.anything;
const task: Task<[string]> = sendReceipt;
webhooks.latest("shop", "*", latestOptions, handler);

declare const eventWithoutWaited: Omit<Event, "waited">;
declare const tx: Tx;
handler(eventWithoutWaited, tx, 1);
task(eventWithoutWaited, "ann@example.com");
