import { type Database, type Dialect, numbered } from "./database.js";

interface Raw {
  $executeRawUnsafe(sql: string, ...values: unknown[]): Promise<number>;
  $queryRawUnsafe(sql: string, ...values: unknown[]): Promise<unknown>;
}

interface Client extends Raw {
  $connect(): Promise<void>;
}

interface Interactive<Tx> {
  $transaction<T>(work: (tx: Tx) => Promise<T>, options: { maxWait: number; timeout: number }): Promise<T>;
}

/** The client of an interactive transaction. */
export type PrismaTransaction<C> = Omit<C, "$connect" | "$disconnect" | "$extends" | "$on" | "$transaction" | "$use"> & Raw;

export interface PrismaOptions {
  /** How long a transaction may take (30 s). */
  timeoutMs?: number;
  /** By default it is read from the client. */
  dialect?: Dialect;
}

/** Runs handlers in Prisma's interactive transactions. */
export function withPrisma<C extends Client>(client: C, options: PrismaOptions = {}): Database<PrismaTransaction<C>> {
  if (typeof client.$connect !== "function") throw new TypeError("pass the PrismaClient, not one of its transactions");
  const { timeoutMs = 30_000, dialect = Reflect.get(client, "_activeProvider") as Dialect } = options;
  if (!["postgresql", "mysql", "sqlite"].includes(dialect)) throw new TypeError('set dialect to "postgresql", "mysql" or "sqlite"');
  const spell = (sql: string) => (dialect === "postgresql" ? numbered(sql) : sql);
  // The library's own limit comes first. Prisma's would return a connection to the pool with autocommit off.
  const limits = { maxWait: timeoutMs, timeout: timeoutMs + 3_600_000 };
  return {
    dialect,
    timeoutMs,
    transaction: (work) => (client as unknown as Interactive<PrismaTransaction<C>>).$transaction(work, limits),
    execute: async (tx, sql, values) => tx.$executeRawUnsafe(spell(sql), ...values),
    query: async (tx, sql, values) => (await tx.$queryRawUnsafe(spell(sql), ...values)) as unknown[],
  };
}
