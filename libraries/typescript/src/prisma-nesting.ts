/** Turns the transactions that a handler starts with Prisma into savepoints. */

import type { Guard } from "./guard.js";
import { withLocalSettings } from "./prisma-settings.js";

export interface Interactive<Tx> {
  $transaction<T>(work: (tx: Tx) => Promise<T>, options?: object): Promise<T>;
}

/** How a request names its transaction. Nested ones have the same id. */
export interface TransactionId {
  id: unknown;
}

/** A query that has not started. */
export interface Query {
  requestTransaction(transaction: TransactionId | undefined): PromiseLike<unknown>;
}

/** A client, or one of its transactions. In Prisma 6, those have no `$transaction`. */
export interface PrismaScope extends Partial<Interactive<PrismaScope>> {
  $executeRawUnsafe(sql: string): PromiseLike<unknown>;
  _createItxClient?(transaction: TransactionId): PrismaScope;
  _createPrismaPromise?(run: (transaction: TransactionId | undefined) => Promise<void>): PromiseLike<void>;
}

export type Work = Query[] | ((inner: PrismaScope) => Promise<unknown>);

/**
 * Returns the transaction in which a client's queries run. Prisma has no public way to learn that.
 */
export function transactionOf(scope: PrismaScope): TransactionId | undefined {
  let found: TransactionId | undefined;
  const note = async (transaction: typeof found): Promise<void> => {
    found = transaction;
  };
  // This runs `note` at once.
  scope._createPrismaPromise?.(note).then();
  return found;
}

/**
 * Runs a callback or a list of queries in a savepoint of `scope`.
 * By itself, Prisma would commit a list on another connection.
 */
export function nestInPrisma(scope: PrismaScope, work: Work, expectOpen: () => void, guard: Guard, options?: object): Promise<unknown> {
  const begin = (inside: (inner: PrismaScope) => Promise<unknown>): Promise<unknown> => {
    const restoring = (inner: PrismaScope) => withLocalSettings(inner, () => inside(inner));
    return scope.$transaction?.(restoring, options) ?? inSavepoint(scope, restoring);
  };
  return typeof work === "function" ? guard.nest(begin, work) : guard.nest(begin, (inner) => runAll(inner, work, expectOpen), true);
}

/** Wraps `tx` so that its `$transaction` opens savepoints. */
export function nesting<Tx extends object>(tx: Tx, expectOpen: () => void, guard?: Guard): Tx {
  if (!guard) return tx;
  const wrapped = (work: Work): Work => (typeof work === "function" ? (inner) => work(nesting(inner, expectOpen, guard)) : work);
  const get = (target: object, name: string | symbol): unknown => {
    const value: unknown = Reflect.get(target, name);
    if (name === "$transaction" && value) return (work: Work, options?: object) => nestInPrisma(target as PrismaScope, wrapped(work), expectOpen, guard, options);
    // The methods of an extension reach the client through `this.$parent`.
    const leadsToClient = typeof value === "object" && value !== null && (name === "$parent" || "$parent" in value);
    return leadsToClient ? new Proxy(value, { get }) : value;
  };
  return new Proxy<Tx>(tx, { get });
}

let savepoints = 0;

/** Nests a transaction for a version of Prisma that cannot. */
async function inSavepoint(scope: PrismaScope, work: (inner: PrismaScope) => Promise<unknown>): Promise<unknown> {
  const name = `sekali_${++savepoints}`;
  await scope.$executeRawUnsafe(`savepoint ${name}`);
  return work(scope).catch(async (error) => {
    await scope.$executeRawUnsafe(`rollback to savepoint ${name}`);
    throw error;
  });
}

/**
 * Runs queries in order, in the transaction of `scope`.
 * That includes those that were built on the outer client.
 */
async function runAll(scope: PrismaScope, queries: Query[], expectOpen: () => void): Promise<unknown[]> {
  if (!queries.every((query) => typeof query?.requestTransaction === "function")) {
    throw new TypeError("$transaction takes a list of Prisma's queries; do not await them first");
  }
  const transaction = transactionOf(scope);
  const results: unknown[] = [];
  for (const query of queries) {
    expectOpen();
    results.push(await query.requestTransaction(transaction));
  }
  return results;
}
