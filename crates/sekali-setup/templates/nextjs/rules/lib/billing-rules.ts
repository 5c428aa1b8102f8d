// What a customer's state at Stripe is worth. These functions read no database, so they are easy to test.
import { Reject } from "sekali-app";

// Your prices, the best plan first, with the credits for each unit that is bought or renewed. The tests use these three.
// A changed number also changes past purchases, so give a new offer a new price, and keep the retired one here.
const PRICES: Record<string, { plan?: string; credits: number }> = {
  price_Pro: { plan: "pro", credits: 500 },
  price_Basic: { plan: "basic", credits: 0 },
  price_Pack: { credits: 100 },
};
const IN_FORCE = ["trialing", "active", "past_due"]; // past_due: Stripe still retries the payment
// Disputes that hold no money. Those with "warning" are inquiries.
const HARMLESS = ["won", "prevented", "warning_needs_response", "warning_under_review", "warning_closed"];

/** The fields that are read here, as Stripe's API sends them. */
export type State = {
  customer: { id: string; deleted?: boolean };
  subscriptions: { status: string; items: List<Item> }[];
  checkout_sessions: { id: string; created: number; mode: string; status: string; payment_status: string; payment_intent: Id; line_items: List<Item> }[];
  invoices: { id: string; created: number; status: string; parent: { subscription_details: unknown } | null; lines: List<Line>; payments: List<Payment> }[];
  charges: { id: string; status: string; payment_intent: Id; amount: number; amount_refunded: number }[];
  disputes: { charge: string; status: string; amount: number }[];
};
type Id = string | null | undefined;
type List<T> = { data: T[] };
type Item = { price: { id: string }; quantity: number | null };
type Payment = { status: string; payment: { payment_intent: Id; charge: Id } };
type Line = {
  amount: number;
  quantity: number | null;
  pricing: { price_details: { price: string } } | null;
  parent: Record<"subscription_item_details" | "invoice_item_details", { proration: boolean } | null> | null;
};

function offerOf(price: string) {
  const offer = PRICES[price];
  if (!offer) throw new Reject(`add ${price} to PRICES`);
  return offer;
}

/** Returns the best plan in force. */
export function planOf(state: State) {
  if (state.customer.deleted) return "free";
  const inForce = state.subscriptions.filter(({ status }) => IN_FORCE.includes(status));
  const offers = inForce.flatMap(({ items }) => items.data.map((item) => offerOf(item.price.id)));
  return Object.values(PRICES).find((offer) => offer.plan && offers.includes(offer))?.plan ?? "free";
}

/** Returns what each paid purchase is worth now. */
export function purchasesOf(state: State, start: number) {
  return salesOf(state).map(({ id, created, items, payments }) => {
    const bought = items.reduce((sum, item) => sum + offerOf(item.price.id).credits * (item.quantity ?? 0), 0);
    return { id, credits: creditsKept(bought, payments, state), isOld: created < start };
  });
}

/**
 * Returns each paid sale, with its items and the ids of its payments. A sale that a coupon makes free counts too.
 *
 * One sale can have both a Checkout Session and an invoice. So a session counts only for a one-time payment,
 * and an invoice only for a subscription.
 */
function salesOf(state: State) {
  const sessions = state.checkout_sessions
    .filter((session) => session.mode === "payment" && session.status === "complete" && session.payment_status !== "unpaid")
    .map(({ id, created, line_items, payment_intent }) => ({ id, created, items: line_items.data, payments: [payment_intent] }));
  const invoices = state.invoices
    .filter((invoice) => invoice.status === "paid" && invoice.parent?.subscription_details)
    .map(({ id, created, lines, payments }) => {
      const paid = payments.data.filter(({ status }) => status === "paid");
      return { id, created, items: lines.data.flatMap(itemsOf), payments: paid.map(({ payment }) => payment.payment_intent ?? payment.charge) };
    });
  return [...sessions, ...invoices];
}

/** A trial's line has no amount, and a change of plan is prorated. Neither gives credits. */
function itemsOf({ amount, quantity, pricing, parent }: Line) {
  const isProration = (parent?.subscription_item_details ?? parent?.invoice_item_details)?.proration;
  return amount > 0 && pricing && !isProration ? [{ price: { id: pricing.price_details.price }, quantity }] : [];
}

/** Takes off the share that is refunded or disputed. 100 credits with 1 of 3 dollars refunded are worth 66. */
function creditsKept(bought: number, payments: Id[], state: State) {
  let [paid, returned] = [0, 0];
  for (const charge of state.charges) {
    if (charge.status !== "succeeded" || !payments.includes(charge.payment_intent ?? charge.id)) continue;
    const disputes = state.disputes.filter((dispute) => dispute.charge === charge.id && !HARMLESS.includes(dispute.status));
    const disputed = disputes.reduce((sum, dispute) => sum + dispute.amount, 0);
    paid += charge.amount;
    returned += Math.min(charge.amount, charge.amount_refunded + disputed);
  }
  // Without a charge, the sale was free, or is so new that only the next state lists its charge.
  return paid ? Math.floor((bought * (paid - returned)) / paid) : bought;
}
