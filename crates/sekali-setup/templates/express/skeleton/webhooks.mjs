import { Handlers } from "sekali-app";
import { withPg } from "sekali-app/pg"; // or withMysql2, withPrisma, withDrizzle
import { pool } from "./pool.mjs";

export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool) });

// Runs once for every event. Queries of `pool` are in its transaction. Add in SQL, since other code may write too.
// Two events can report one payment, so first insert its id into a table with a unique key.
// If a row that you need is not there yet, throw new Wait("why"), from "sekali-app".
webhooks.each("SOURCE", "*", async function count(event) {
  console.log("each", event.id, event.payload);
});

// Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
// If several entities write one row, keep a row for each, and derive the shared value under `lock`.
webhooks.latest("SOURCE", "a-type-of-your-choice.*", async function keepState(event) {
  console.log("latest", event.id, event.entity);
});

// Runs after the commit, at least once. Send emails and queue jobs here.
webhooks.after("SOURCE", "*", async function notify(event) {
  console.log("after", event.id, event.key);
});
