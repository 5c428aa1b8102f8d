// The conformance application in Node. README.md describes it.
import { execFileSync } from "node:child_process";
import { appendFileSync, existsSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Handlers, Reject, Wait } from "sekali-app";

const { STACK, PORT, SEKALI_APP_SECRET } = process.env;
const url = new URL(process.env.DATABASE_URL);
const dialect = { "postgres:": "postgresql", "mysql:": "mysql", "sqlite:": "sqlite" }[url.protocol];
const login = { host: url.hostname, port: Number(url.port), user: url.username, password: url.password, database: url.pathname.slice(1) };
const file = `file:${url.pathname}`;

const pgPool = async (options) => new (await import("pg")).default.Pool({ ...login, ...options }).on("error", console.error);
const mysqlPool = async () => (await import("mysql2/promise")).createPool(login);

async function prismaClient() {
  if (!existsSync("client")) {
    const models = execFileSync("node_modules/.bin/sekali-app", ["schema", dialect, "--prisma"]);
    const generator = 'generator client {\n  provider = "prisma-client-js"\n  output = "client"\n}';
    writeFileSync("schema.prisma", `${generator}\ndatasource db {\n  provider = "${dialect}"\n}\n${models}`);
    // Generating needs no engine, and must not download one.
    const env = { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: "1" };
    execFileSync("node_modules/.bin/prisma", ["generate"], { env });
  }
  const adapters = {
    postgresql: async () => new (await import("@prisma/adapter-pg")).PrismaPg(login),
    mysql: async () => new (await import("@prisma/adapter-mariadb")).PrismaMariaDb({ ...login, allowPublicKeyRetrieval: true }),
    sqlite: async () => new (await import("@prisma/adapter-libsql")).PrismaLibSql({ url: file }),
  };
  return new (await import("./client/index.js")).PrismaClient({ adapter: await adapters[dialect]() });
}

const drizzles = {
  postgresql: async () => (await import("drizzle-orm/node-postgres")).drizzle(await pgPool()),
  mysql: async () => (await import("drizzle-orm/mysql2")).drizzle(await mysqlPool()),
  sqlite: async () => (await import("drizzle-orm/libsql")).drizzle(file),
};

const database = await {
  pg: async () => (await import("sekali-app/pg")).withPg(await pgPool()),
  "pg-pipeline": async () => (await import("sekali-app/pg")).withPg(await pgPool({ pipeline: true }), { prepare: true }),
  mysql2: async () => (await import("sekali-app/mysql2")).withMysql2(await mysqlPool()),
  prisma: async () => (await import("sekali-app/prisma")).withPrisma(await prismaClient()),
  drizzle: async () => (await import("sekali-app/drizzle")).withDrizzle(await drizzles[dialect]()),
}[STACK]();
const webhooks = new Handlers({ secret: SEKALI_APP_SECRET, database, onceTable: "webhook_once" });
await webhooks.migrate();

const sql = (tx, text) => database.execute(tx, text, []);
const ignore = () => {};

/** Runs statements in a transaction of the stack's own, within the handler's. */
const nest = {
  prisma: (tx, texts) => tx.$transaction(texts.map((text) => tx.$executeRawUnsafe(text))),
  drizzle: (tx, texts) => tx.transaction((inner) => inOrder(inner, texts)),
  mysql2: (tx, texts) => tx.beginTransaction().then(() => inOrder(tx, texts)).then(tx.commit, tx.rollback),
}[STACK];

async function inOrder(tx, texts) {
  for (const text of texts) await sql(tx, text);
}

async function pause(point, event) {
  const hold = `hold-${point}-${event.id}`;
  if (!existsSync(hold) || existsSync(`at-${point}-${event.id}`)) return;
  writeFileSync(`at-${point}-${event.id}`, "");
  while (existsSync(hold)) await sleep(10);
}

async function prepare(event) {
  await pause("prepare", event);
  return event.attempt;
}

async function credit(event, tx, attempt) {
  const { amount, then, other } = event.payload;
  const writeLedger = () => sql(tx, `insert into ledger values ('${event.id}')`);
  await writeLedger();
  if (!(await sql(tx, `update balances set amount = amount + ${amount} where id = '${event.entity}'`))) throw new Wait("the balance is not there yet");
  await pause("inside", event);
  const cross = () => sql(tx, `update balances set amount = amount + 1 where id = '${other}'`);
  if (then === "catch" && event.attempt === 1) await sql(tx, "select * from no_such_table").catch(ignore);
  if (then === "nest") {
    const entry = `insert into ledger values ('${event.id}')`;
    await nest(tx, [entry, entry]);
    await nest(tx, [entry, "delete from no_such_table"]).catch(ignore);
    if (event.attempt === 1) throw new Error("after the nested transactions");
  }
  if (then === "cross") await cross();
  if (then === "cross and catch") await cross().catch(writeLedger).catch(ignore);
  if (then === "commit") await sql(tx, "/* unnoticed */ commit").then(() => Promise.reject(new Error("after the commit")));
  if (then === "rollback") await sql(tx, "/* unnoticed */ rollback").then(writeLedger);
  if (then === "reject" && existsSync("broken")) throw new Reject("it is broken");
  if (then === "fail" && existsSync("broken")) {
    // This branch outlives the handler, as in a Promise.all that has failed.
    sleep(30).then(writeLedger).catch(ignore);
    throw new RangeError("it is broken");
  }
  return { attempt };
}

async function keep(event, tx) {
  await sql(tx, `update states set state = '${event.payload.state}' where id = '${event.entity}'`);
  await pause("inside", event);
}

async function keep_plan(event, tx) {
  await sql(tx, `update states set state = '${event.payload.state}' where id = '${event.payload.owner}'`);
}

async function notify(event) {
  await pause("after", event);
  if (existsSync("broken-after")) throw new Error("no mail today");
  appendFileSync("notified", `${event.id}\n`);
}

for (const source of ["shop", "sync"]) {
  webhooks.each(source, "pay", { prepare }, credit);
  webhooks.latest(source, "state.*", { group: "state", prepare }, keep);
  webhooks.latest(source, "plan", { group: "plan", by: (event) => event.payload.owner }, keep_plan);
  webhooks.after(source, "pay", notify);
}

if (["pg", "pg-pipeline", "mysql2"].includes(STACK)) {
  const { default: express } = await import("express");
  express().use(express.json()).post("/sekali", webhooks.express).listen(Number(PORT), "127.0.0.1");
} else {
  const app = new (await import("hono")).Hono().post("/sekali", (context) => webhooks.fetch(context.req.raw));
  (await import("@hono/node-server")).serve({ fetch: app.fetch, port: Number(PORT), hostname: "127.0.0.1" });
}
