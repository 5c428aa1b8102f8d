// Supabase's sync engine with its defaults, so without revalidation. `migrate`, `serve` or `backfill` is the argument.
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { buffer } from "node:stream/consumers";
import Stripe from "stripe";

// Its ES module cannot find its own migrations.
/** @type {typeof import("@supabase/stripe-sync-engine")} */
const { runMigrations, StripeSync } = createRequire(import.meta.url)("@supabase/stripe-sync-engine");
const { DATABASE_URL = "", SECRET = "", PORT, API_PORT } = process.env;

const sync = new StripeSync({ poolConfig: { connectionString: DATABASE_URL, max: 10 }, stripeSecretKey: SECRET, stripeWebhookSecret: SECRET });
Object.assign(sync, { stripe: new Stripe(SECRET, { host: "127.0.0.1", port: API_PORT, protocol: "http", telemetry: false }) });

if (process.argv[2] === "serve") {
  createServer(async (request, response) => {
    await sync.processWebhook(await buffer(request), String(request.headers["stripe-signature"]));
    response.end();
  }).listen(Number(PORT), "127.0.0.1");
} else {
  if (process.argv[2] === "migrate") {
    await runMigrations({ databaseUrl: DATABASE_URL, schema: "stripe" });
  } else {
    await sync.syncBackfill({ object: "customer" });
    await sync.syncBackfill({ object: "invoice" });
  }
  await sync.postgresClient.pool.end();
}
