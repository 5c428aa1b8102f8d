import type { Pool, PoolConnection, ResultSetHeader, RowDataPacket } from "mysql2/promise";
import type { Database } from "./database.js";

/** Runs handlers on a pool of `mysql2/promise`. They get a connection. */
export function withMysql2(pool: Pool): Database<PoolConnection> {
  if (!("getConnection" in pool) || "promise" in pool) throw new TypeError('pass a pool of "mysql2/promise", since each event needs a connection of its own');
  return {
    dialect: "mysql",
    async transaction(work) {
      const connection = await pool.getConnection();
      try {
        await connection.beginTransaction();
        const value = await work(connection);
        await connection.commit();
        return value;
      } catch (error) {
        await connection.rollback().catch(() => connection.destroy());
        throw error;
      } finally {
        connection.release();
      }
    },
    execute: async (connection, sql, values) => (await connection.query<ResultSetHeader>(sql, values))[0].affectedRows,
    query: async (connection, sql, values) => (await connection.query<RowDataPacket[]>(sql, values))[0],
    nesting,
  };
}

/** Turns `beginTransaction` and its `commit` or `rollback` into a savepoint. MySQL would commit the event's transaction first. */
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
