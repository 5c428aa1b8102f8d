import { type Database, type Dialect, ignore, numbered } from "./database.js";

interface Raw {
  $executeRawUnsafe(sql: string, ...values: unknown[]): Promise<number>;
  $queryRawUnsafe(sql: string, ...values: unknown[]): Promise<unknown>;
}

interface Client extends Raw {
  $connect(): Promise<void>;
}

interface Limits {
  maxWait: number;
  timeout: number;
}

interface Interactive<Tx> {
  $transaction<T>(work: (tx: Tx) => Promise<T>, options?: Limits): Promise<T>;
}

/** A query that has not started. */
interface Query {
  requestTransaction(transaction: unknown): PromiseLike<unknown>;
}

/** Prisma has no public way to learn in which transaction a client's queries run. */
interface Scope extends Interactive<Scope> {
  _createPrismaPromise<T>(run: (transaction: unknown) => Promise<T>): PromiseLike<T>;
}

/** Has `$transaction` if this version of Prisma nests transactions. */
type Nestable<C> = C extends { $transaction(work: (tx: infer Tx) => never): unknown } ? Pick<C, keyof Tx & "$transaction"> : unknown;

/** The client of an interactive transaction. */
export type PrismaTransaction<C> = Omit<C, "$connect" | "$disconnect" | "$extends" | "$on" | "$transaction" | "$use"> & Nestable<C> & Raw;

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
    nesting,
  };
}

/** Runs `tx.$transaction([…])` in a savepoint. Prisma does that for a callback, but commits a list on another connection. */
function nesting<Tx extends object>(tx: Tx, expectOpen: () => void): Tx {
  // Savepoints cannot overlap, so lists take turns.
  let last: Promise<unknown> = Promise.resolve();
  const nest = (scope: Scope, work: Query[] | ((inner: Scope) => Promise<unknown>), options?: Limits): Promise<unknown> => {
    if (typeof work === "function") return scope.$transaction((inner) => work(nesting(inner, expectOpen)), options);
    const results = last.then(() => scope.$transaction((inner) => runAll(inner, work, expectOpen)));
    last = results.catch(ignore);
    return results;
  };
  const get = (target: object, name: string | symbol): unknown => {
    const value: unknown = Reflect.get(target, name);
    if (name === "$transaction" && value) return nest.bind(null, target as Scope);
    // The methods of an extension reach the client through `this.$parent`.
    const leadsToClient = typeof value === "object" && value !== null && (name === "$parent" || "$parent" in value);
    return leadsToClient ? new Proxy(value, { get }) : value;
  };
  return new Proxy<Tx>(tx, { get });
}

/** Runs queries in order, in the transaction of `scope`. That includes those that were built on the outer client. */
async function runAll(scope: Scope, queries: Query[], expectOpen: () => void): Promise<unknown[]> {
  if (!queries.every((query) => typeof query?.requestTransaction === "function")) {
    throw new TypeError("$transaction takes a list of Prisma's queries; do not await them first");
  }
  const transaction = await scope._createPrismaPromise(async (transaction) => transaction);
  const results: unknown[] = [];
  for (const query of queries) {
    expectOpen();
    results.push(await query.requestTransaction(transaction));
  }
  return results;
}
