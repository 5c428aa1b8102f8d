import { boolean, index, integer, jsonb, pgTable, text, timestamp } from "drizzle-orm/pg-core";
import type { Subscription } from "./plan";

/** Sekali's copy of a subscription, also one that has ended. Only Sekali writes it. */
export const stripeSubscriptions = pgTable(
  "stripe_subscriptions",
  {
    id: text("id").primaryKey(), // sub_…
    customer: text("customer"),
    price: text("price"),
    product: text("product"),
    status: text("status"),
    quantity: integer("quantity"),
    currentPeriodEnd: timestamp("current_period_end", { withTimezone: true }),
    cancelAt: timestamp("cancel_at", { withTimezone: true }),
    cancelAtPeriodEnd: boolean("cancel_at_period_end"),
    trialEnd: timestamp("trial_end", { withTimezone: true }),
    created: timestamp("created", { withTimezone: true }),
    data: jsonb("data").$type<Subscription>().notNull(), // the whole object
  },
  (table) => [
    index("stripe_subscriptions_customer").on(table.customer),
    index("stripe_subscriptions_price").on(table.price),
    index("stripe_subscriptions_product").on(table.product),
  ],
).enableRLS(); // only its owner can read it, and not a platform's public API
