// The conformance application in Node. README.md describes it.
import { execFileSync } from "node:child_process";
import { appendFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Handlers, outside, Reject, Wait } from "sekali-app";

const { STACK, PORT, SEKALI_APP_SECRET, SEKALI_URL } = process.env;
const url = new URL(process.env.DATABASE_URL);
const dialect = { "postgres:": "postgresql", "mysql:": "mysql", "sqlite:": "sqlite" }[url.protocol];
const login = { host: url.hostname, port: Number(url.port), user: url.username, password: url.password, database: url.pathname.slice(1) };
const POOL = 5;
const file = `file:${url.pathname}`;

const pgPool = async (options) => new (await import("pg")).default.Pool({ ...login, max: POOL, ...options }).on("error", console.error);
const mysqlPool = async () => (await import("mysql2/promise")).createPool({ ...login, connectionLimit: POOL });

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
    postgresql: async () => new (await import("@prisma/adapter-pg")).PrismaPg({ ...login, max: POOL }),
    mysql: async () => new (await import("@prisma/adapter-mariadb")).PrismaMariaDb({ ...login, connectionLimit: POOL, allowPublicKeyRetrieval: true }),
    sqlite: async () => new (await import("@prisma/adapter-libsql")).PrismaLibSql({ url: file }),
  };
  return new (await import("./client/index.js")).PrismaClient({ adapter: await adapters[dialect]() });
}

const drizzles = {
  postgresql: async () => (await import("drizzle-orm/node-postgres")).drizzle(await pgPool()),
  mysql: async () => (await import("drizzle-orm/mysql2")).drizzle(await mysqlPool()),
  sqlite: async () => (await import("drizzle-orm/libsql")).drizzle(file),
};

const client = await { pg: pgPool, "pg-pipeline": () => pgPool({ pipeline: true }), mysql2: mysqlPool, prisma: prismaClient, drizzle: drizzles[dialect] }[STACK]();
const database = await {
  pg: async () => (await import("sekali-app/pg")).withPg(client),
  "pg-pipeline": async () => (await import("sekali-app/pg")).withPg(client, { prepare: true }),
  mysql2: async () => (await import("sekali-app/mysql2")).withMysql2(client),
  prisma: async () => (await import("sekali-app/prisma")).withPrisma(client),
  drizzle: async () => (await import("sekali-app/drizzle")).withDrizzle(client),
}[STACK]();
const strict = !existsSync("not-strict");
const webhooks = new Handlers({ secret: SEKALI_APP_SECRET, url: SEKALI_URL, database, onceTable: "webhook_once", ...(!strict && { strict }) });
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

/** Runs a handler's `work` in a savepoint, and rolls that back. */
async function undo(tx, work) {
  const failing = async () => {
    work();
    throw new Error("undo");
  };
  if (STACK === "prisma") return (strict ? client : tx).$transaction(failing).catch(ignore);
  if (STACK === "drizzle") return tx.transaction(failing).catch(ignore);
  await sql(tx, "savepoint undone");
  work();
  await sql(tx, "rollback to savepoint undone");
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
  for (const text of event.payload.mails ?? []) event.after(mail, text);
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

async function save(event, tx) {
  const { amount, mails, then } = event.payload;
  // The adapters' methods call only what a client and its transaction both have.
  const on = strict ? client : tx;
  const [balance] = await database.query(on, `select amount from balances where id = '${event.entity}'`, []);
  await pause("inside", event);
  await sql(on, `update balances set amount = ${Number(balance.amount) + amount} where id = '${event.entity}'`);
  await sql(on, `insert into ledger values ('${event.id}')`);
  for (const text of mails) event.after(mail, text);
  const writeBeside = () => sql(client, `insert into ledger values ('beside ${event.id}')`);
  if (then === "beside") await writeBeside().catch(ignore);
  if (then === "outside") await outside(writeBeside);
  if (then === "undo") await undo(tx, () => event.after(mail, "undone"));
  if (existsSync("broken")) throw new RangeError("it is broken");
}

async function bonus(event, tx) {
  await sql(tx, `insert into ledger values ('bonus ${event.id}')`);
  await pause("bonus", event);
  for (const text of event.payload.bonus_mails ?? []) event.after(mail, text);
}

async function mail(event, text) {
  await pause("task", event);
  if (existsSync("broken-task") && text !== "safe") throw new Error("no mail today");
  appendFileSync("mailed", `${event.id} ${text} ${event.key}\n`);
}

async function record(event, tx) {
  await sql(tx, `insert into ledger values ('${event.id}')`);
}

async function attach(event, tx) {
  const { amount, patience } = event.payload;
  const balances = await database.query(tx, `select id from balances where id = '${event.entity}'`, []);
  if (balances.length > 0) {
    await sql(tx, `update balances set amount = amount + ${amount} where id = '${event.entity}'`);
    return;
  }

  if (event.waited < Number(patience)) throw new Wait("the balance is not there yet");
  await pause("gave-up", event);
}

async function fetchRemote(event) {
  const text = readFileSync(`remote-${event.payload.owner}`, "utf8");
  appendFileSync("prepared", `${event.id}\n`);
  const fetches = readFileSync("prepared", "utf8").split("\n").filter((line) => line === event.id).length;
  await pause(`fetch${fetches}`, event);
  return text;
}

async function refresh(event, tx, text) {
  await pause("inside", event);
  await sql(tx, `update states set state = '${text}' where id = '${event.payload.owner}'`);
  await sql(tx, `insert into ledger values ('${event.id}')`);
}

async function add(event, tx) {
  const { amount, owner, then } = event.payload;
  if (then === "open") await sql(tx, `insert into balances values ('${owner}', 0)`);
  const [balance] = await database.query(tx, `select amount from balances where id = '${owner}'`, []);
  if (!balance) throw new Wait("the balance is not there yet");
  await pause("inside", event);
  await sql(tx, `update balances set amount = ${Number(balance.amount) + amount} where id = '${owner}'`);
}

async function derive(event, tx) {
  const { id, name } = event.payload.customer;
  if (existsSync("broken")) throw new Error("it is broken");
  await sql(tx, `insert into ledger values ('${id}')`);
  if (!(await sql(tx, `update states set state = '${name}' where id = '${id}' and state <> '${name}'`))) return [];
  event.after(mail, name);
  return [`name: ${name}`];
}

if (!existsSync("without-mail")) webhooks.task("mail", mail);
for (const source of ["shop", "sync"]) {
  webhooks.each(source, "pay", { prepare }, credit);
  webhooks.latest(source, "state.*", { group: "state", prepare, when: (event) => event.payload.state !== "ignored" }, keep);
  webhooks.latest(source, "plan", { group: "plan", by: (event) => event.payload.owner }, keep_plan);
  webhooks.after(source, "pay", notify);
  if (!existsSync("without-save")) webhooks.each(source, "save", { lock: (event) => event.payload.owner }, save);
  if (existsSync("with-bonus")) webhooks.each(source, "save", { lock: (event) => event.payload.second_owner }, bonus);
  webhooks.each(source, "invoice", record);
  webhooks.each(source, "invoice", attach);
  webhooks.each(source, "refresh", { lock: (event) => event.payload.owner, prepare: fetchRemote }, refresh);
  webhooks.each(source, "add", { prepare: fetchRemote }, add);
}
webhooks.latest("shop", "sekali.customer", { group: "account" }, derive);

/** A page of the application's own. */
const page = async () => String((await database.query(client, "select id from states", [])).length);
/** The page after Checkout. */
const checkout = (customer) => webhooks.refresh("shop", customer, { timeoutMs: 60_000 }).then((changes) => changes.join("; "), String);

if (["pg", "pg-pipeline", "mysql2"].includes(STACK)) {
  const { default: express } = await import("express");
  const app = express().use(express.json()).post("/sekali", webhooks.express);
  app.get("/page", async (_, response) => response.send(await page()));
  app.get("/checkout/:customer", async (request, response) => response.send(await checkout(request.params.customer)));
  app.listen(Number(PORT), "127.0.0.1");
} else {
  const app = new (await import("hono")).Hono().post("/sekali", (context) => webhooks.fetch(context.req.raw));
  app.get("/page", async (context) => context.text(await page()));
  app.get("/checkout/:customer", async (context) => context.text(await checkout(context.req.param("customer"))));
  (await import("@hono/node-server")).serve({ fetch: app.fetch, port: Number(PORT), hostname: "127.0.0.1" });
}
