import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

/** A user's plan and credits. Link it to your user, and create it together with the customer at Stripe. */
export const customers = sqliteTable("customers", {
  id: text("id").primaryKey(), // cus_…
  email: text("email").notNull(),
  plan: text("plan").notNull().default("free"),
  subscriptionId: text("subscription_id"), // the one that pays for the plan
  credits: integer("credits").notNull().default(0),
});

export const creditPacks = sqliteTable("credit_packs", {
  id: text("id").primaryKey(), // of the Checkout Session
  customerId: text("customer_id").notNull().references(() => customers.id),
  credits: integer("credits").notNull(),
});
