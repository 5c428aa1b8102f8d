import type { Pool, PoolClient } from "pg";
import { type Database, ignore, numbered } from "./database.js";

/** Runs handlers on a `pg` pool. They get a client. */
export function withPg(pool: Pool): Database<PoolClient> {
  if (!("totalCount" in pool)) throw new TypeError("pass a Pool, since each event needs a connection of its own");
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
    execute: async (client, sql, values) => (await client.query(numbered(sql), values)).rowCount ?? 0,
    query: async (client, sql, values) => (await client.query(numbered(sql), values)).rows,
  };
}
