// Each adapter on the database of DATABASE_URL, with the forms in which an application uses its own
// client.
import { AsyncResource } from "node:async_hooks";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { promisify } from "node:util";
import { sql } from "drizzle-orm";
import { withDrizzle } from "sekali-app/drizzle";
import { withMysql2 } from "sekali-app/mysql2";
import { withPg } from "sekali-app/pg";
import { withPrisma } from "sekali-app/prisma";

export const url = new URL(process.env.DATABASE_URL || `sqlite:${randomUUID()}.db`);
export const dialect = { "postgres:": "postgresql", "mysql:": "mysql", "sqlite:": "sqlite" }[url.protocol];
export const login = { host: url.hostname, port: Number(url.port), user: url.username, password: url.password, database: url.pathname.slice(1) };
const insert = (id) => `insert into ledger values ('${id}')`;
/** Runs work as a queue does that was started with the application. */
const elsewhere = AsyncResource.bind((work) => work());
const COUNT = "select count(*) as count from ledger";

const MODELS = `
model Entry {
  id    String @id
  notes Note[]
  @@map("ledger")
}
model Note {
  id    String @id
  of    String @map("entry")
  entry Entry  @relation(fields: [of], references: [id])
  @@map("notes")
}`;

export function prismaClass() {
  if (!existsSync("ledger-client")) {
    const generator = 'generator client {\n  provider = "prisma-client-js"\n  output = "ledger-client"\n}';
    writeFileSync("ledger.prisma", `${generator}\ndatasource db {\n  provider = "${dialect}"\n}\n${MODELS}`);
    // Generating needs no engine, and must not download one.
    const env = { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: "1" };
    execFileSync("node_modules/.bin/prisma", ["generate", "--schema", "ledger.prisma"], { env });
  }
  return createRequire(import.meta.url)("./ledger-client/index.js").PrismaClient;
}

async function prisma(size, options) {
  const adapter = await {
    postgresql: async () => new (await import("@prisma/adapter-pg")).PrismaPg({ ...login, max: size }),
    mysql: async () => new (await import("@prisma/adapter-mariadb")).PrismaMariaDb({ ...login, connectionLimit: size, allowPublicKeyRetrieval: true }),
    sqlite: async () => new (await import("@prisma/adapter-libsql")).PrismaLibSql({ url: `file:${url.pathname}` }),
  }[dialect]();
  const client = new (prismaClass())({ adapter });
  const add = (id, on = client) => on.entry.create({ data: { id } });
  const extended = client.$extends({ model: { entry: { add(id) { return this.create({ data: { id } }); } } } });
  // Row-level security is set up like this.
  const secured = client.$extends({ query: { entry: { create: ({ args, query }) => client.$transaction([client.$queryRaw`select 1`, query(args)]) } } });
  return {
    client,
    database: withPrisma(client, options),
    add,
    count: () => client.entry.count(),
    nest: (_tx, work) => client.$transaction((inner) => work((id) => add(id, inner))),
    close: () => client.$disconnect(),
    forms: {
      raw: (id) => client.$executeRaw`insert into ledger values (${id})`,
      list: (id) => client.$transaction([client.entry.count(), add(id)]),
      callback: (id) => client.$transaction((tx) => add(id, tx)),
      "list in a callback": (id) => client.$transaction((tx) => tx.$transaction([add(id, tx)])),
      "client in a callback": (id) => client.$transaction(() => add(id)),
      "parallel callbacks": (id) => Promise.all([client.$transaction((tx) => tx.entry.count()), client.$transaction((tx) => add(id, tx))]),
      "after a caught error": (id) => Promise.all([client.entry.delete({ where: { id: "none" } }).catch(() => {}), add(id)]),
      "after half of a nested write": (id) => client.entry.create({ data: { id: "half", notes: { connect: { id: "none" } } } }).catch(() => add(id)),
      "callback of another request": (id) => client.$transaction((tx) => elsewhere(async () => await add(id, tx))),
      extension: (id) => extended.entry.add(id),
      "extension's callback": (id) => extended.$transaction((tx) => tx.entry.add(id)),
      "extension with a list": (id) => add(id, secured),
      "list of such queries": (id) => secured.$transaction([add(id, secured)]),
    },
    refused: { serializable: (id) => client.$transaction((tx) => add(id, tx), { isolationLevel: "Serializable" }) },
  };
}

async function pg(size, options) {
  const pool = new (await import("pg")).default.Pool({ ...login, max: size });
  const bound = pool.query.bind(pool);
  return {
    client: pool,
    database: withPg(pool, options),
    add: (id) => pool.query("insert into ledger values ($1)", [id]),
    count: async () => Number((await pool.query(COUNT)).rows[0].count),
    close: () => pool.end(),
    forms: {
      config: (id) => pool.query({ text: insert(id) }),
      callbacks: (id) => new Promise((resolve) => pool.query("select 1", () => pool.query(insert(id), resolve))),
      "callback of tx": (id, tx) => new Promise((resolve) => tx.query("select 1", () => pool.query(insert(id), resolve))),
    },
    refused: { connect: () => pool.connect(), begin: () => pool.query("begin"), "method bound earlier": (id) => bound(insert(id)) },
  };
}

async function mysql2(size, options) {
  const pool = (await import("mysql2/promise")).createPool({ ...login, connectionLimit: size });
  return {
    client: pool.pool,
    database: withMysql2(pool, options),
    add: (id) => pool.query("insert into ledger values (?)", [id]),
    count: async () => (await pool.query(COUNT))[0][0].count,
    close: () => pool.end(),
    forms: {
      execute: (id) => pool.execute("insert into ledger values (?)", [id]),
      callback: (id) => promisify(pool.pool.query).call(pool.pool, insert(id)),
      "second promise pool": (id) => pool.pool.promise().query(insert(id)),
    },
    refused: { getConnection: () => pool.getConnection() },
  };
}

function drizzle(db, client, options, rest) {
  const run = (on, query) => (dialect === "sqlite" ? on.all(query) : on.execute(query));
  const add = (id, on = db) => run(on, sql`insert into ledger values (${id})`);
  return {
    db,
    client,
    database: withDrizzle(db, options),
    add,
    count: async () => Number((await db.select({ count: sql`count(*)` }).from(sql`ledger`))[0].count),
    nest: (tx, work) => tx.transaction(() => work(add)),
    close: () => (client.end ?? client.close).call(client),
    ...rest,
    refused: { transaction: (id) => db.transaction((tx) => add(id, tx)), ...rest.refused },
  };
}

async function drizzleOnPg(size, options) {
  const { pgTable, text, withReplicas } = await import("drizzle-orm/pg-core");
  const connect = async () => (await import("drizzle-orm/node-postgres")).drizzle({ connection: { ...login, max: size } });
  const [primary, replica] = [await connect(), await connect()];
  const prepared = primary.insert(pgTable("ledger", { id: text() })).values({ id: sql.placeholder("id") }).prepare("add");
  const forms = { prepared: (id) => prepared.execute({ id }), $client: (id) => primary.$client.query(insert(id)) };
  return drizzle(withReplicas(primary, [replica]), primary.$client, options, { forms, close: () => Promise.all([primary.$client.end(), replica.$client.end()]) });
}

async function drizzleOnPostgresJs(size, options) {
  const client = (await import("postgres")).default({ ...login, max: size, onnotice() {} });
  const db = (await import("drizzle-orm/postgres-js")).drizzle({ client });
  const template = (id) => client`insert into ledger values (${id})`;
  const forms = { template, batch: (id) => client.batch([client`select 1`, template(id)]) };
  return drizzle(db, client, options, { forms, refused: { reserve: () => client.reserve(), cursor: () => client`select 1`.cursor(() => {}) } });
}

async function drizzleOnMysql2(size, options) {
  const pool = (await import("mysql2/promise")).createPool({ ...login, connectionLimit: size });
  return drizzle((await import("drizzle-orm/mysql2")).drizzle({ client: pool }), pool.pool, options, { close: () => pool.end() });
}

async function drizzleOnLibsql(_size, options) {
  const db = (await import("drizzle-orm/libsql")).drizzle(`file:${url.pathname}`);
  return drizzle(db, db.$client, options, { refused: { batch: (id) => db.$client.batch([insert(id)]) } });
}

export const stacks = Object.entries(
  {
    postgresql: { pg, prisma, drizzleOnPg, drizzleOnPostgresJs },
    mysql: { mysql2, prisma, drizzleOnMysql2 },
    sqlite: { prisma, drizzleOnLibsql },
  }[dialect],
);
