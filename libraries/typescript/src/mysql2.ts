import type { Pool, PoolConnection, ResultSetHeader, RowDataPacket } from "mysql2/promise";
import type { AdapterOptions, Database } from "./database.js";
import { hookPool } from "./hooks.js";

/** The flags in the status that the server sends with each result. */
const IN_TRANSACTION = 1;
const AUTOCOMMIT = 2;

/** Runs handlers on a pool of `mysql2/promise`. They get a connection. */
export function withMysql2(pool: Pool, { timeoutMs }: AdapterOptions = {}): Database<PoolConnection> {
  if (!("getConnection" in pool) || "promise" in pool) throw new TypeError('pass a pool of "mysql2/promise", since each event needs a connection of its own');
  // The pool that takes callbacks. It is missing if the application has wrapped its pool.
  const core: Pool["pool"] | undefined = pool.pool;
  if (core) hookPool(core, "getConnection");
  const probes = { statement: [() => pool.query("select 1"), () => pool.execute("select 1")], connection: [async () => (await pool.getConnection()).release()] };
  // `withoutAutocommit` in begin.ts ends by restoring autocommit, which usually commits.
  // These are the connections for which the server has confirmed that. They need no `commit`.
  const committed = new WeakSet<PoolConnection>();
  return {
    dialect: "mysql",
    timeoutMs,
    poolSize: core?.config.connectionLimit,
    hook: core && { clients: [core], connection: (tx) => tx.connection, probes },
    async transaction(work) {
      const connection = await pool.getConnection();
      try {
        committed.delete(connection);
        await connection.beginTransaction();
        const value = await work(connection);
        if (!committed.has(connection)) await connection.commit();
        return value;
      } catch (error) {
        await connection.rollback().catch(() => connection.destroy());
        throw error;
      } finally {
        connection.release();
      }
    },
    async execute(connection, sql, values) {
      const [{ affectedRows, serverStatus }] = await connection.query<ResultSetHeader>(sql, values);
      if ((serverStatus & (IN_TRANSACTION | AUTOCOMMIT)) === AUTOCOMMIT) committed.add(connection);
      else committed.delete(connection);
      return affectedRows;
    },
    query: async (connection, sql, values) => (await connection.query<RowDataPacket[]>(sql, values))[0],
    nesting,
  };
}

/**
 * Turns `beginTransaction` and its `commit` or `rollback` into a savepoint.
 * MySQL would commit the event's transaction first.
 */
function nesting(connection: PoolConnection): PoolConnection {
  let depth = 0;
  const methods: Pick<PoolConnection, "beginTransaction" | "commit" | "rollback"> = {
    async beginTransaction() {
      await connection.query(`savepoint sekali_${++depth}`);
    },
    async commit() {
      // Without a savepoint, the writes commit with the event.
      if (depth > 0) await connection.query(`release savepoint sekali_${depth--}`);
    },
    async rollback() {
      await connection.query(depth > 0 ? `rollback to savepoint sekali_${depth--}` : "rollback");
    },
  };
  return new Proxy(connection, { get: (target, name) => Reflect.get(Object.hasOwn(methods, name) ? methods : target, name) });
}
