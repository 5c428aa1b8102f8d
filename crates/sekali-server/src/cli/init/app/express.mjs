import pg from "pg";
import { Handlers } from "sekali-app";
import { withPg } from "sekali-app/pg"; // or withMysql2, withPrisma, withDrizzle

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on("error", console.error);
export const webhooks = new Handlers({ secret: process.env.SEKALI_APP_SECRET, database: withPg(pool) });

// Runs once for every event. Write only through `tx`, and add in SQL, since events run at the same time.
// If a row that you need is not there yet, throw new Wait("why"), from "sekali-app".
webhooks.each("SOURCE", "EACH", async function count(event, tx) {
  console.log("each", event.id, event.payload);
  await tx.query("select 1");
});

// Skipped if a newer event of the same entity was handled. If several entities write one row, pass { by } before the function.
webhooks.latest("SOURCE", "LATEST", async function keepState(event, tx) {
  console.log("latest", event.id, event.entity);
  await tx.query("select 1");
});

// Runs after the commit, at least once. Send emails and queue jobs here.
webhooks.after("SOURCE", "EACH", async function notify(event) {
  console.log("after", event.id, event.key);
});
