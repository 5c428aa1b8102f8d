#!/usr/bin/env node
/**
 * Prints the library's tables, creates them, deletes old receipts, or shows the calls of tasks that
 * are left.
 */

import { pathToFileURL } from "node:url";
import type { PendingCall } from "./calls.js";
import type { Dialect } from "./database.js";
import { type Handlers, KEEP_DAYS } from "./handlers.js";
import { drizzleTables, prismaModels } from "./models.js";
import { schema } from "./store.js";

const USAGE = `sekali-app schema postgresql|mysql|sqlite             print the SQL of the library's tables
sekali-app schema postgresql|mysql|sqlite --prisma    print them as Prisma models
sekali-app schema postgresql|mysql|sqlite --drizzle   print them as a Drizzle schema
sekali-app migrate FILE                               create them, with the \`webhooks\` that FILE exports
sekali-app prune FILE [--days ${KEEP_DAYS}]                    delete older receipts
sekali-app tasks FILE                                 list the calls of tasks that have not run yet
sekali-app tasks FILE --drop ID_OR_TASK               give up one of them, or all of a task`;

const FORMATS = new Map([
  ["", (dialect: Dialect) => `${schema(dialect).join(";\n")};`],
  ["--prisma", prismaModels],
  ["--drizzle", drizzleTables],
]);

async function load(file: string): Promise<Handlers<object>> {
  const { webhooks } = await import(pathToFileURL(file).href);
  if (typeof webhooks?.prune !== "function") throw new Error(`${file} does not export its Handlers as \`webhooks\``);
  return webhooks;
}

/**
 * Writes one line. A sender chooses the event's id, so its control characters must not reach the
 * terminal.
 */
function describe({ id, task, source, event, createdAt }: PendingCall): string {
  return [id, task, source, event, createdAt.toISOString()].join("  ").replace(/\p{Cc}/gu, "\ufffd");
}

const [command, subject = "", ...flags] = process.argv.slice(2);
const options = flags.join(" ");
const format = FORMATS.get(options);
if (command === "schema" && ["postgresql", "mysql", "sqlite"].includes(subject) && format) {
  console.log(format(subject as Dialect));
} else if (command === "migrate" && subject && !options) {
  await (await load(subject)).migrate();
} else if (command === "prune" && subject && /^(--days [1-9]\d*)?$/.test(options)) {
  console.log(`receipts deleted: ${await (await load(subject)).prune(Number(flags[1] ?? KEEP_DAYS))}`);
} else if (command === "tasks" && subject && !options) {
  console.log((await (await load(subject)).pendingCalls()).map(describe).join("\n") || "no call is pending");
} else if (command === "tasks" && subject && flags.length === 2 && flags[0] === "--drop") {
  const dropped = await (await load(subject)).dropCalls(String(flags[1]));
  console.log(dropped > 0 ? `calls dropped: ${dropped}` : "no pending call has that id or task");
  process.exitCode = dropped > 0 ? 0 : 1;
} else {
  console.error(USAGE);
  process.exitCode = command === "--help" ? 0 : 2;
}
// The application's pool would keep the process alive.
process.stdout.write("", () => process.exit());
