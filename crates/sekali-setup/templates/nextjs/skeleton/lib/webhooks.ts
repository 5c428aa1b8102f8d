import { Handlers } from "sekali-app";
import { withPrisma } from "sekali-app/prisma";
import { prisma } from "./prisma"; // your PrismaClient

export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPrisma(prisma) });

// Runs once for every event. Queries of `prisma` are in its transaction. Add with { increment }, since other code may write too.
// Two events can report one payment, so first insert its id into a table with a unique key.
// If a row that you need is not there yet, throw new Wait("why"), from "sekali-app".
webhooks.each("SOURCE", "*", { name: "count" }, async (event) => {
  console.log("each", event.id, event.payload);
});

// Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
// If several entities write one row, keep a row for each, and derive the shared value under `lock`.
webhooks.latest("SOURCE", "a-type-of-your-choice.*", { name: "keepState" }, async (event) => {
  console.log("latest", event.id, event.entity);
});

// Runs after the commit, at least once. Send emails and queue jobs here.
webhooks.after("SOURCE", "*", { name: "notify" }, async (event) => {
  console.log("after", event.id, event.key);
});
