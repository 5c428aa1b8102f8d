import { boolean, datetime, index, int, json, mysqlTable, varchar } from "drizzle-orm/mysql-core";
import type { Subscription } from "./plan";

/** Sekali's copy of a subscription, also one that has ended. Only Sekali writes it. */
export const stripeSubscriptions = mysqlTable(
  "stripe_subscriptions",
  {
    id: varchar("id", { length: 255 }).primaryKey(), // sub_…
    customer: varchar("customer", { length: 255 }),
    price: varchar("price", { length: 255 }),
    product: varchar("product", { length: 255 }),
    status: varchar("status", { length: 255 }),
    quantity: int("quantity"),
    currentPeriodEnd: datetime("current_period_end"),
    cancelAt: datetime("cancel_at"),
    cancelAtPeriodEnd: boolean("cancel_at_period_end"),
    trialEnd: datetime("trial_end"),
    created: datetime("created"),
    data: json("data").$type<Subscription>().notNull(), // the whole object
  },
  (table) => [
    index("stripe_subscriptions_customer").on(table.customer),
    index("stripe_subscriptions_price").on(table.price),
    index("stripe_subscriptions_product").on(table.product),
  ],
);
