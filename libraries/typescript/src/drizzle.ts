import type { EventEmitter } from "node:events";
import { is, type SQL, sql } from "drizzle-orm";
import { MySqlDatabase } from "drizzle-orm/mysql-core";
import { PgDatabase } from "drizzle-orm/pg-core";
import { type Database, ignore } from "./database.js";

interface Client {
  transaction(work: (tx: never) => Promise<unknown>): unknown;
}

/** The transaction of a Drizzle database. */
export type DrizzleTransaction<C extends Client> = Parameters<Parameters<C["transaction"]>[0]>[0] & object;

/** Runs handlers in Drizzle's transactions. The database must be on a pool. */
export function withDrizzle<C extends Client>(db: C): Database<DrizzleTransaction<C>> {
  const dialect = is(db, PgDatabase) ? "postgresql" : is(db, MySqlDatabase) ? "mysql" : "sqlite";
  const driver = (Reflect.get(db, "$client") ?? {}) as EventEmitter;
  const isOneConnection = "beginTransaction" in driver || ("escapeIdentifier" in driver && !("totalCount" in driver));
  if (isOneConnection || "rollback" in db) throw new TypeError("pass a database on a pool, since each event needs a connection of its own");
  if (Reflect.get(db, "resultKind") === "sync") throw new TypeError("this driver would commit before an async handler ends; use drizzle-orm/libsql");
  // A client of node-postgres that loses its connection emits an error, which would end the process.
  if ("totalCount" in driver) driver.on("acquire", (client: EventEmitter) => client.off("error", ignore).on("error", ignore));
  const send = (tx: object, method: string, text: string, values: unknown[]) => Reflect.get(tx, dialect === "sqlite" ? method : "execute").call(tx, statement(text, values));
  return {
    dialect,
    transaction: (work) => db.transaction(work) as ReturnType<typeof work>,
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

function statement(text: string, values: unknown[]): SQL {
  return sql.join(text.split("?").map((part, index) => (index === 0 ? sql.raw(part) : sql`${values[index - 1]}${sql.raw(part)}`)));
}
