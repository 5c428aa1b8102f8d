#!/usr/bin/env node
/** Prints the library's tables, creates them, or deletes old receipts. */

import { pathToFileURL } from "node:url";
import type { Dialect } from "./database.js";
import { type Handlers, KEEP_DAYS } from "./handlers.js";
import { schema } from "./store.js";

const USAGE = `sekali-app schema postgresql|mysql|sqlite            print the SQL of the library's tables
sekali-app schema postgresql|mysql|sqlite --prisma   print them as Prisma models
sekali-app migrate FILE                              create them, with the \`webhooks\` that FILE exports
sekali-app prune FILE [--days ${KEEP_DAYS}]                   delete older receipts`;

function prismaModels(dialect: Dialect): string {
  const native = (type: string) => (dialect === "sqlite" ? "" : ` @db.${type}`);
  const key = `  id           String @id${native("VarChar(64)")}\n  token        String${native("VarChar(32)")}`;
  return `
model SekaliReceipt {
${key}
  created_at   BigInt
  outcome      String${native(dialect === "mysql" ? "LongText" : "Text")}

  @@index([created_at], map: "sekali_receipts_age")
  @@map("sekali_receipts")
}

model SekaliPosition {
${key}
  entity       String${native("VarChar(64)")}
  entity_order String${native("Text")}
  time_order   String${native("Text")}

  @@map("sekali_positions")
}`;
}

async function load(file: string): Promise<Handlers<object>> {
  const { webhooks } = await import(pathToFileURL(file).href);
  if (typeof webhooks?.prune !== "function") throw new Error(`${file} does not export its Handlers as \`webhooks\``);
  return webhooks;
}

const [command, subject = "", ...flags] = process.argv.slice(2);
const options = flags.join(" ");
if (command === "schema" && ["postgresql", "mysql", "sqlite"].includes(subject) && /^(--prisma)?$/.test(options)) {
  console.log(options ? prismaModels(subject as Dialect) : `${schema(subject as Dialect).join(";\n")};`);
} else if (command === "migrate" && subject && !options) {
  await (await load(subject)).migrate();
} else if (command === "prune" && subject && /^(--days [1-9]\d*)?$/.test(options)) {
  console.log(`receipts deleted: ${await (await load(subject)).prune(Number(flags[1] ?? KEEP_DAYS))}`);
} else {
  console.error(USAGE);
  process.exitCode = command === "--help" ? 0 : 2;
}
// The application's pool would keep the process alive.
process.stdout.write("", () => process.exit());
