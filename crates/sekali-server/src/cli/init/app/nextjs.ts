import { Handlers } from "sekali-app";
import { withPrisma } from "sekali-app/prisma";
import { prisma } from "@/lib/prisma"; // your PrismaClient

const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPrisma(prisma) });
export const POST = webhooks.fetch;

// Runs once for every event. Write only through `tx`, and add with { increment }, since events run at the same time.
// If a row that you need is not there yet, throw new Wait("why"), from "sekali-app".
webhooks.each("SOURCE", "EACH", { name: "count" }, async (event, tx) => {
  console.log("each", event.id, event.payload);
  await tx.$queryRaw`select 1`;
});

// Skipped if a newer event of the same entity was handled. If several entities write one row, name it with `by`.
webhooks.latest("SOURCE", "LATEST", { name: "keepState" }, async (event, tx) => {
  console.log("latest", event.id, event.entity);
  await tx.$queryRaw`select 1`;
});

// Runs after the commit, at least once. Send emails and queue jobs here.
webhooks.after("SOURCE", "EACH", { name: "notify" }, async (event) => {
  console.log("after", event.id, event.key);
});
