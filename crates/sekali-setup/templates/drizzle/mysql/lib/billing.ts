import { int, mysqlTable, varchar } from "drizzle-orm/mysql-core";

/** A user's plan and credits. Link it to your user, and create it together with the customer at Stripe. */
export const customers = mysqlTable("customers", {
  id: varchar("id", { length: 255 }).primaryKey(), // cus_…
  email: varchar("email", { length: 255 }).notNull(),
  plan: varchar("plan", { length: 255 }).notNull().default("free"),
  subscriptionId: varchar("subscription_id", { length: 255 }), // the one that pays for the plan
  credits: int("credits").notNull().default(0),
});

export const creditPacks = mysqlTable("credit_packs", {
  id: varchar("id", { length: 255 }).primaryKey(), // of the Checkout Session
  customerId: varchar("customer_id", { length: 255 }).notNull().references(() => customers.id),
  credits: int("credits").notNull(),
});
