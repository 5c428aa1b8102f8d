import { index, integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import type { Subscription } from "./plan";

/** Sekali's copy of a subscription, also one that has ended. Only Sekali writes it. */
export const stripeSubscriptions = sqliteTable(
  "stripe_subscriptions",
  {
    id: text("id").primaryKey(), // sub_…
    customer: text("customer"),
    price: text("price"),
    product: text("product"),
    status: text("status"),
    quantity: integer("quantity"),
    currentPeriodEnd: integer("current_period_end", { mode: "timestamp" }),
    cancelAt: integer("cancel_at", { mode: "timestamp" }),
    cancelAtPeriodEnd: integer("cancel_at_period_end", { mode: "boolean" }),
    trialEnd: integer("trial_end", { mode: "timestamp" }),
    created: integer("created", { mode: "timestamp" }),
    data: text("data", { mode: "json" }).$type<Subscription>().notNull(), // the whole object
  },
  (table) => [
    index("stripe_subscriptions_customer").on(table.customer),
    index("stripe_subscriptions_price").on(table.price),
    index("stripe_subscriptions_product").on(table.product),
  ],
);
