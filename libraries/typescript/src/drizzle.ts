import type { EventEmitter } from "node:events";
import { entityKind, is, type SQL, sql } from "drizzle-orm";
import { MySqlDialect } from "drizzle-orm/mysql-core";
import { PgDialect } from "drizzle-orm/pg-core";
import { type AdapterOptions, type Database, type Dialect, ignore } from "./database.js";
import { hookLibsql, hookPool, hookPostgres } from "./hooks.js";

interface Client {
  transaction(work: never): unknown;
}

/** What a hook needs to know of one of Drizzle's drivers. */
interface Driver {
  client: object;
  poolSize?: number;
  connection(session: { client: { connection?: object }; tx?: object }): unknown;
}

const ON_NEON = "drizzle-orm/neon-serverless with a Pool, or drizzle-orm/node-postgres";

/**
 * The drivers that cannot keep a transaction open, by the `entityKind` of their sessions.
 * A minifier does not change that.
 *
 * `transaction` always throws in these, except with D1, where the database refuses `begin`.
 * sqlite-proxy is not among them, because it passes `begin` to the application's own function,
 * which may keep a connection.
 */
const WITHOUT_TRANSACTIONS = new Map<unknown, { driver: string; instead: string }>([
  ["NeonHttpSession", { driver: "neon-http", instead: ON_NEON }],
  ["PostgresNeonHttpSession", { driver: "postgres/neon-http", instead: ON_NEON }],
  ["PostgresHttpSession", { driver: "postgres/http", instead: "drizzle-orm/node-postgres" }],
  ["XataHttpSession", { driver: "xata-http", instead: "drizzle-orm/node-postgres" }],
  ["PgRemoteSession", { driver: "pg-proxy", instead: "drizzle-orm/node-postgres" }],
  ["MySqlRemoteSession", { driver: "mysql-proxy", instead: "drizzle-orm/mysql2" }],
  ["SingleStoreRemoteSession", { driver: "singlestore-proxy", instead: "drizzle-orm/mysql2 with MySQL or MariaDB" }],
  ["SQLiteD1Session", { driver: "d1", instead: "another database, for example with drizzle-orm/libsql" }],
  ["PrismaPgSession", { driver: "prisma/pg", instead: "withPrisma from sekali-app/prisma" }],
  ["PrismaMySqlSession", { driver: "prisma/mysql", instead: "withPrisma from sekali-app/prisma" }],
  ["PrismaSQLiteSession", { driver: "prisma/sqlite", instead: "withPrisma from sekali-app/prisma" }],
]);

/** The transaction of a Drizzle database. */
export type DrizzleTransaction<C extends Client> = C["transaction"] extends (work: (tx: infer Tx) => never) => unknown ? Tx & object : never;

/**
 * Runs handlers in Drizzle's transactions. The database must be on a pool, and may have replicas.
 */
export function withDrizzle<C extends Client>(given: C, { timeoutMs }: AdapterOptions = {}): Database<DrizzleTransaction<C>> {
  const { $primary: db = given, $replicas: replicas = [] } = given as { $primary?: Client; $replicas?: Client[] };
  expectTransactions(db);
  const dialect = dialectOf(db);
  const driver = (Reflect.get(db, "$client") ?? {}) as EventEmitter;
  const isOneConnection = "beginTransaction" in driver || ("escapeIdentifier" in driver && !("totalCount" in driver));
  if (isOneConnection || "rollback" in db) throw new TypeError("pass a database on a pool, since each event needs a connection of its own");
  if (Reflect.get(db, "resultKind") === "sync") throw new TypeError("this driver would commit before an async handler ends; use drizzle-orm/libsql");
  // A client of node-postgres that loses its connection emits an error, which would end the
  // process.
  if ("totalCount" in driver) driver.on("acquire", (client: EventEmitter) => client.off("error", ignore).on("error", ignore));
  const send = (tx: object, method: string, text: string, values: unknown[]) => Reflect.get(tx, dialect === "sqlite" ? method : "execute").call(tx, statement(text, values));
  // A strict handler also reads from its transaction, since a replica may lag.
  const [primary, ...others] = [db, ...replicas].map((one) => hookDriver(Reflect.get(one, "$client") ?? {}));
  const probes = { statement: [db, ...replicas].map((one) => () => send(one, "run", "select 1", [])), connection: [() => db.transaction((async () => {}) as never)] };
  return {
    dialect,
    timeoutMs,
    poolSize: primary?.poolSize,
    hook: primary && {
      clients: [primary, ...others].flatMap((one) => (one ? [one.client] : [])),
      connection: (tx) => primary.connection(Object(Reflect.get(tx, "session"))),
      probes,
    },
    transaction: (work) => db.transaction(work as never) as ReturnType<typeof work>,
    async execute(tx, text, values) {
      const result = await send(tx, "run", text, values);
      const counts = dialect === "mysql" ? (result[0] ?? result) : result;
      const name = ["rowCount", "affectedRows", "rowsAffected", "count"].find((name) => name in counts);
      if (!name) throw new TypeError("this driver does not say how many rows a statement changed");
      return Number(counts[name]);
    },
    async query(tx, text, values) {
      const result = await send(tx, "all", text, values);
      return result.rows ?? (dialect === "mysql" ? result[0] : result);
    },
  };
}

/** Throws if the database's driver has no interactive transactions. Every event would fail. */
function expectTransactions(db: object): void {
  const session: object = Object(Reflect.get(db, "session"));
  const unfit = WITHOUT_TRANSACTIONS.get(Reflect.get(session.constructor, entityKind));
  if (unfit) throw new TypeError(`drizzle-orm/${unfit.driver} has no interactive transactions, which handlers need; use ${unfit.instead}`);
}

/**
 * Reads the class of the database's dialect.
 * Its own class would not do, since some prereleases of Drizzle 1.0 have no `PgDatabase`.
 */
function dialectOf(db: object): Dialect {
  const dialect: unknown = Reflect.get(db, "dialect");
  if (is(dialect, PgDialect)) return "postgresql";
  if (is(dialect, MySqlDialect)) return "mysql";
  return "sqlite";
}

/** Hooks the driver below a database, if it is one that the library knows. */
function hookDriver(given: object): Driver | undefined {
  const client = Object(given);
  if ("totalCount" in client) {
    hookPool(client, "connect");
    return { client, poolSize: client.options?.max, connection: (session) => session.client };
  }
  if ("getConnection" in client) {
    const core = client.pool ?? client;
    hookPool(core, "getConnection");
    return { client: core, poolSize: core.config?.connectionLimit, connection: (session) => session.client?.connection };
  }
  if (typeof client === "function" && "PostgresError" in client) {
    return { client: hookPostgres(client), poolSize: Number(client.options?.max), connection: (session) => session.client };
  }
  if (!("executeMultiple" in client)) return undefined;
  hookLibsql(client);
  return { client, connection: (session) => session.tx };
}

function statement(text: string, values: unknown[]): SQL {
  return sql.join(text.split("?").map((part, index) => (index === 0 ? sql.raw(part) : sql`${values[index - 1]}${sql.raw(part)}`)));
}
