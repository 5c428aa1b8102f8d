import { createHash } from "node:crypto";
import type { Duplex } from "node:stream";
import { setImmediate } from "node:timers";
import type { Pool, PoolClient, QueryConfig } from "pg";
import { type AdapterOptions, type Database, ignore, numbered } from "./database.js";
import { hookPool } from "./hooks.js";

export interface PgOptions extends AdapterOptions {
  /**
   * Whether the library's own statements are prepared.
   * That is faster, but a transaction pooler must support it.
   */
  prepare?: boolean;
}

/** The `begin` and `commit` of a transaction, once they are sent. */
interface Sent {
  begin: Promise<unknown>;
  commit?: Promise<unknown>;
}

/**
 * Runs handlers on a `pg` pool. They get a client.
 *
 * If the pool has `pipeline: true`, `begin` and `commit` travel with the library's first and last
 * statement.
 */
export function withPg(pool: Pool, { prepare = false, timeoutMs }: PgOptions = {}): Database<PoolClient> {
  if (!("totalCount" in pool)) throw new TypeError("pass a Pool, since each event needs a connection of its own");
  hookPool(pool, "connect");
  const statements = new Map<string, QueryConfig>();
  const pipelined = new Map<PoolClient, Sent>();
  const send = async (client: PoolClient, sql: string, values: unknown[], isLast = false) => {
    const statement = statements.get(sql) ?? { text: numbered(sql), name: prepare ? `sekali_${createHash("sha256").update(sql).digest("hex").slice(0, 32)}` : undefined };
    statements.set(sql, statement);
    const sent = pipelined.get(client);
    const result = client.query(statement, values);
    if (sent && isLast) sent.commit = awaitedLater(client.query("commit"));
    // No handler may run before `begin` has succeeded.
    return (await Promise.all([result, sent?.begin]))[0];
  };
  const probes = { statement: [() => pool.query("select 1")], connection: [async () => (await pool.connect()).release()] };
  return {
    dialect: "postgresql",
    timeoutMs,
    poolSize: pool.options?.max,
    hook: { clients: [pool], connection: (client) => client, probes },
    async transaction(work) {
      // A client that loses its connection emits an error, which would end the process.
      // Its next query fails anyway.
      const client = (await pool.connect()).on("error", ignore);
      const holdWrites = () => writeAtOnce(client);
      let broken: Error | undefined;
      try {
        if (Reflect.get(client, "pipeline")) {
          client.on("drain", holdWrites);
          holdWrites();
          pipelined.set(client, { begin: awaitedLater(client.query("begin")) });
        } else {
          await client.query("begin");
        }
        const value = await work(client);
        await (pipelined.get(client)?.commit ?? client.query("commit"));
        return value;
      } catch (error) {
        broken = await client.query("rollback").then(ignore, (lost) => lost);
        throw error;
      } finally {
        pipelined.delete(client);
        client.off("drain", holdWrites).off("error", ignore).release(broken);
      }
    },
    execute: async (client, sql, values, isLast) => (await send(client, sql, values, isLast)).rowCount ?? 0,
    query: async (client, sql, values) => (await send(client, sql, values)).rows,
  };
}

/** Keeps a rejection from ending the process before its promise is awaited. */
function awaitedLater<T>(promise: Promise<T>): Promise<T> {
  promise.catch(ignore);
  return promise;
}

/**
 * Joins the next queries into one packet, so that the server wakes once.
 * It leaves when the other events that are ready have had their turn.
 */
function writeAtOnce(client: PoolClient): void {
  const stream: Duplex | undefined = Reflect.get(client, "connection")?.stream;
  stream?.cork?.();
  setImmediate(() => stream?.uncork?.());
}
