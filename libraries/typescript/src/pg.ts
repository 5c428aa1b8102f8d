import { createHash } from "node:crypto";
import type { Pool, PoolClient, QueryConfig } from "pg";
import { type Database, ignore, numbered } from "./database.js";

export interface PgOptions {
  /** Whether the library's own statements are prepared. That is faster, but a transaction pooler must support it. */
  prepare?: boolean;
}

/** Runs handlers on a `pg` pool. They get a client. */
export function withPg(pool: Pool, { prepare = false }: PgOptions = {}): Database<PoolClient> {
  if (!("totalCount" in pool)) throw new TypeError("pass a Pool, since each event needs a connection of its own");
  const statements = new Map<string, QueryConfig>();
  const send = (client: PoolClient, sql: string, values: unknown[]) => {
    const statement = statements.get(sql) ?? { text: numbered(sql), name: prepare ? `sekali_${createHash("sha256").update(sql).digest("hex").slice(0, 32)}` : undefined };
    statements.set(sql, statement);
    return client.query({ ...statement, values });
  };
  return {
    dialect: "postgresql",
    async transaction(work) {
      // A client that loses its connection emits an error, which would end the process. Its next query fails anyway.
      const client = (await pool.connect()).on("error", ignore);
      let broken: Error | undefined;
      try {
        await client.query("begin");
        const value = await work(client);
        await client.query("commit");
        return value;
      } catch (error) {
        broken = await client.query("rollback").then(ignore, (lost) => lost);
        throw error;
      } finally {
        client.off("error", ignore).release(broken);
      }
    },
    execute: async (client, sql, values) => (await send(client, sql, values)).rowCount ?? 0,
    query: async (client, sql, values) => (await send(client, sql, values)).rows,
  };
}
