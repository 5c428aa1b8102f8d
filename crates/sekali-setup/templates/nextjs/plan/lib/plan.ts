// From a customer's subscriptions to a plan. It reads no database, so it is easy to test.
import { Reject } from "sekali-app";

const PLANS = { price_Pro: "pro", price_Basic: "basic" }; // your prices, the best plan first
const IN_FORCE = ["trialing", "active", "past_due"]; // past_due: Stripe still retries the payment

/** The fields that are read here. With Stripe's SDK, this can be `Stripe.Subscription`. */
export type Subscription = { id: string; status: string; created: number; items: { data: { price: { id: string } }[] } };

const pricesOf = (subscription: Subscription) => subscription.items.data.map((item) => item.price.id);

/** Returns the best plan in force, and the newest subscription that pays for it. */
export function planOf(subscriptions: Subscription[]): { plan: string; subscription: Subscription | null } {
  const inForce = subscriptions.filter((subscription) => IN_FORCE.includes(subscription.status));
  inForce.sort((one, other) => other.created - one.created || other.id.localeCompare(one.id));
  const unknown = inForce.find((subscription) => !pricesOf(subscription).some((price) => price in PLANS));
  if (unknown) throw new Reject(`add one of ${pricesOf(unknown)} to PLANS`);

  for (const [price, plan] of Object.entries(PLANS)) {
    const subscription = inForce.find((subscription) => pricesOf(subscription).includes(price));
    if (subscription) return { plan, subscription };
  }
  return { plan: "free", subscription: null };
}
