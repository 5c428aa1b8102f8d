// Drivers without interactive transactions. No test here connects to anything.
import { neon } from "@neondatabase/serverless";
import { drizzle as onD1 } from "drizzle-orm/d1";
import { drizzle as onMysqlProxy } from "drizzle-orm/mysql-proxy";
import { drizzle as onNeonHttp } from "drizzle-orm/neon-http";
import { drizzle as onNeonPool } from "drizzle-orm/neon-serverless";
import { drizzle as onPostgres } from "drizzle-orm/node-postgres";
import { withReplicas } from "drizzle-orm/pg-core";
import { drizzle as onPgProxy } from "drizzle-orm/pg-proxy";
import { drizzle as onSinglestoreProxy } from "drizzle-orm/singlestore-proxy";
import { drizzle as onSqliteProxy } from "drizzle-orm/sqlite-proxy";
import { drizzle as onXata } from "drizzle-orm/xata-http";
import { withDrizzle } from "sekali-app/drizzle";
import { withPrisma } from "sekali-app/prisma";
import { expect, test } from "vitest";

const ADDRESS = "postgres://user:fake@127.0.0.1/shop";
const send = () => Promise.reject(new Error("this test has no database"));

test.each([
  ["neon-http", () => onNeonHttp({ client: neon(ADDRESS) }), "drizzle-orm/neon-serverless with a Pool"],
  ["xata-http", () => onXata({ sql: send }), "drizzle-orm/node-postgres"],
  ["pg-proxy", () => onPgProxy(send), "drizzle-orm/node-postgres"],
  ["mysql-proxy", () => onMysqlProxy(send), "drizzle-orm/mysql2"],
  ["singlestore-proxy", () => onSinglestoreProxy(send), "drizzle-orm/mysql2"],
  ["d1", () => onD1({ prepare: send }), "another database"],
])("Drizzle's %s is refused at once", (driver, connect, instead) => {
  expect(() => withDrizzle(connect())).toThrow(`drizzle-orm/${driver} has no interactive transactions, which handlers need; use ${instead}`);
});

test("only the primary needs transactions", () => {
  const [pool, http] = [onPostgres(ADDRESS), onNeonHttp({ client: neon(ADDRESS) })];
  expect(withDrizzle(withReplicas(pool, [http])).dialect).toBe("postgresql");
  expect(() => withDrizzle(withReplicas(http, [pool]))).toThrow("neon-http has no interactive transactions");
});

test("Drizzle's drivers that can keep a connection are accepted", () => {
  expect(withDrizzle(onNeonPool(ADDRESS)).dialect).toBe("postgresql");
  expect(withDrizzle(onSqliteProxy(send)).dialect).toBe("sqlite");
});

/** Stands in for a PrismaClient. The adapters below have the fields that those of Prisma 7 have. */
const prismaWith = (adapter) => ({ $executeRawUnsafe: send, $connect: send, _activeProvider: "postgresql", _engineConfig: { adapter } });

test.each([
  [{ adapterName: "@prisma/adapter-neon", connectionString: ADDRESS }, "use PrismaNeon from"],
  [{ adapterName: "@prisma/adapter-d1" }, "use another database"],
  [{ adapterName: "@prisma/adapter-d1-http" }, "use another database"],
])("Prisma's adapter %j is refused at once", (adapter, advice) => {
  expect(() => withPrisma(prismaWith(adapter))).toThrow(`has no interactive transactions, which handlers need; ${advice}`);
});

test("Prisma's adapter for Neon's pool is accepted", () => {
  expect(withPrisma(prismaWith({ adapterName: "@prisma/adapter-neon", config: { connectionString: ADDRESS, max: 6 } })).poolSize).toBe(6);
});
