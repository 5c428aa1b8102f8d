import { DEFAULT_TIMEOUT_MS } from "./begin.js";
import { type AdapterOptions, type Database, type Dialect, numbered } from "./database.js";
import { hookPrisma } from "./prisma-hook.js";
import { type Interactive, nesting } from "./prisma-nesting.js";

interface Raw {
  $executeRawUnsafe(sql: string, ...values: unknown[]): Promise<number>;
  $queryRawUnsafe(sql: string, ...values: unknown[]): Promise<unknown>;
}

interface Client extends Raw {
  $connect(): Promise<void>;
}

/**
 * The parts of a driver adapter that the library reads.
 * Only those for pg and Neon show more than their name.
 */
interface DriverAdapter {
  adapterName?: string;
  config?: { max?: number };
  options?: { schema?: string };
}

/**
 * The methods that this version of Prisma hides in a transaction.
 * It keeps `$transaction` if it nests them.
 */
type Hidden<C> = "$connect" | "$disconnect" | "$extends" | "$on" | "$use" | (C extends { $transaction(work: (tx: infer Tx) => never): unknown } ? Exclude<"$transaction", keyof Tx> : "$transaction");

/** The client of an interactive transaction. It fits `Prisma.TransactionClient`. */
export type PrismaTransaction<C> = Omit<C, Hidden<C>> & Raw;

export interface PrismaOptions extends AdapterOptions {
  /** By default it is read from the client. */
  dialect?: Dialect;
}

/** The default of node-postgres. */
const DEFAULT_POOL_SIZE = 10;

/** Runs handlers in Prisma's interactive transactions. */
export function withPrisma<C extends Client>(client: C, options: PrismaOptions = {}): Database<PrismaTransaction<C>> {
  if (typeof client.$executeRawUnsafe !== "function") {
    throw new TypeError("pass a PrismaClient of Prisma 7 or older. The client of Prisma 8 has another API, so install prisma@7 and @prisma/client@7");
  }
  if (typeof client.$connect !== "function") throw new TypeError("pass the PrismaClient, not one of its transactions");
  const { timeoutMs = DEFAULT_TIMEOUT_MS, dialect = Reflect.get(client, "_activeProvider") as Dialect } = options;
  if (!["postgresql", "mysql", "sqlite"].includes(dialect)) throw new TypeError('set dialect to "postgresql", "mysql" or "sqlite"');
  const adapter: DriverAdapter = Object(Object(Reflect.get(client, "_engineConfig")).adapter);
  expectTransactions(adapter);
  const spell = dialect === "postgresql" ? forPostgres(adapter.options?.schema) : (_: Raw, sql: string) => sql;
  // The library's own limit comes first.
  // Prisma's would return a connection to the pool with autocommit off.
  const limits = { maxWait: timeoutMs, timeout: timeoutMs + 3_600_000 };
  return {
    dialect,
    timeoutMs,
    poolSize: dialect === "postgresql" && adapter.config ? (adapter.config.max ?? DEFAULT_POOL_SIZE) : undefined,
    hook: hookPrisma(client),
    transaction: (work) => (client as unknown as Interactive<PrismaTransaction<C>>).$transaction(work, limits),
    execute: async (tx, sql, values) => tx.$executeRawUnsafe(await spell(tx, sql), ...values),
    query: async (tx, sql, values) => (await tx.$queryRawUnsafe(await spell(tx, sql), ...values)) as unknown[],
    nesting,
  };
}

/**
 * Throws if the adapter has no interactive transactions.
 * Prisma would fail every event, or with D1 over HTTP commit each statement by itself.
 */
function expectTransactions(adapter: DriverAdapter): void {
  const problem = "has no interactive transactions, which handlers need";

  // Neon's two adapters have one name. The one with a pool has its address in `config`.
  const isNeonHttp = adapter.adapterName === "@prisma/adapter-neon" && "connectionString" in adapter;
  if (isNeonHttp) throw new TypeError(`PrismaNeonHttp ${problem}; use PrismaNeon from the same package, or @prisma/adapter-pg`);

  const isD1 = adapter.adapterName === "@prisma/adapter-d1" || adapter.adapterName === "@prisma/adapter-d1-http";
  if (isD1) throw new TypeError(`@prisma/adapter-d1 ${problem}; use another database, for example with @prisma/adapter-libsql`);
}

/**
 * Returns the function that spells the library's statements for PostgreSQL.
 *
 * Prisma puts its models into the adapter's `schema`, but runs raw SQL with the search path.
 * Receipts that are on that path stay in use.
 */
function forPostgres(schema: string | undefined): (tx: Raw, sql: string) => string | Promise<string> {
  if (!schema) return (_, sql) => numbered(sql);
  let isOnPath: boolean | undefined;
  return async (tx, sql) => {
    isOnPath ??= ((await tx.$queryRawUnsafe("select 1 where to_regclass('sekali_receipts') is not null")) as unknown[]).length > 0;
    const qualify = (table: string): string => `"${schema.replaceAll('"', '""')}".${table}`;
    return isOnPath ? numbered(sql) : numbered(sql).replace(/(?<=\b(?:into|from|update|exists|on) )sekali_(?:receipts|positions)\b/g, qualify);
  };
}
