/**
 * The library's tables in the schema languages of Prisma and Drizzle, whose migrations drop any
 * table that they do not know.
 */

import type { Dialect } from "./database.js";

export function prismaModels(dialect: Dialect): string {
  const native = (type: string) => (dialect === "sqlite" ? "" : ` @db.${type}`);
  const key = `  id           String @id${native("VarChar(64)")}\n  token        String${native("VarChar(32)")}`;
  return `
model SekaliReceipt {
${key}
  created_at   BigInt
  outcome      String${native(dialect === "mysql" ? "LongText" : "Text")}

  @@index([created_at], map: "sekali_receipts_age")
  @@map("sekali_receipts")
}

model SekaliPosition {
${key}
  entity       String${native("VarChar(64)")}
  entity_order String${native("Text")}
  time_order   String${native("Text")}

  @@map("sekali_positions")
}`;
}

const DRIZZLE = {
  postgresql: { from: "pg-core", table: "pgTable", short: "varchar", long: "text", imports: "bigint, index, pgTable, text, varchar" },
  mysql: { from: "mysql-core", table: "mysqlTable", short: "varchar", long: "longtext", imports: "bigint, index, longtext, mysqlTable, text, varchar" },
  sqlite: { from: "sqlite-core", table: "sqliteTable", short: "text", long: "text", imports: "index, integer, primaryKey, sqliteTable, text" },
};

/**
 * Returns tables in which drizzle-kit finds no difference from those of `migrate`.
 * For some differences it would empty a table.
 */
export function drizzleTables(dialect: Dialect): string {
  const { from, table, short, long, imports } = DRIZZLE[dialect];
  const isSqlite = dialect === "sqlite";
  // SQLite does not mark a primary key as `not null`, but `.primaryKey()` would.
  const [onColumn, onTable] = isSqlite ? ["", ["primaryKey({ columns: [table.id] })"]] : [".primaryKey()", []];
  const key = `  id: ${short}("id", { length: 64 })${onColumn},\n  token: ${short}("token", { length: 32 }).notNull(),`;
  const rest = (parts: string[]): string => (parts.length > 0 ? `, (table) => [${parts.join(", ")}]` : "");
  const warning = dialect === "mysql" ? '// Not for MariaDB: drizzle-kit misreads its tables, and would empty the receipts. Set tablesFilter: ["!sekali_*"] there.\n' : "";
  return `${warning}import { ${imports} } from "drizzle-orm/${from}";

export const sekaliReceipts = ${table}("sekali_receipts", {
${key}
  createdAt: ${isSqlite ? 'integer("created_at")' : 'bigint("created_at", { mode: "number" })'}.notNull(),
  outcome: ${long}("outcome").notNull(),
}${rest([...onTable, 'index("sekali_receipts_age").on(table.createdAt)'])});

export const sekaliPositions = ${table}("sekali_positions", {
${key}
  entity: ${short}("entity", { length: 64 }).notNull(),
  entityOrder: text("entity_order").notNull(),
  timeOrder: text("time_order").notNull(),
}${rest(onTable)});`;
}
