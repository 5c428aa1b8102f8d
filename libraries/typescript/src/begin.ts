/** Begins and ends the library's transactions, within a share of the pool and a time limit. */

import { type Database, ignore, type Strict, Transaction } from "./database.js";
import { Slots } from "./slots.js";

export const DEFAULT_TIMEOUT_MS = 30_000;
/**
 * How long the answer waits for the rollback after the time limit.
 * A statement that hangs holds up the rollback too.
 */
const ROLLBACK_MS = 1000;
/** The connections that the library uses if it cannot learn the size of the pool. */
const CAUTIOUS_CONNECTIONS = 2;

type Work<Tx extends object, T> = (tx: Transaction<Tx>) => Promise<T>;
export type Begin<Tx extends object> = <T>(work: Work<Tx, T>) => Promise<T>;

/** Opens a transaction around some work, and commits it. */
type Around<Tx> = <T>(work: (tx: Tx) => Promise<T>) => Promise<T>;

/** Returns the function that runs work in a new transaction. */
export function transactions<Tx extends object>(database: Database<Tx>, strict: Strict, connections: number | undefined): Begin<Tx> {
  const half = database.poolSize ? Math.max(1, Math.floor(database.poolSize / 2)) : CAUTIOUS_CONNECTIONS;
  // SQLite has one writer, and a second one would block the thread on which the first has to
  // finish.
  const limit = database.dialect === "sqlite" ? 1 : (connections ?? half);
  const slots = Slots.of(database.hook?.clients[0] ?? database);
  const around: Around<Tx> = (work) => database.transaction(database.dialect === "mysql" ? (tx) => withoutAutocommit(database, tx, work) : work);
  return limited(database, strict, (work) => slots.run(limit, () => around(work)), true);
}

/** Returns the function that runs work in a savepoint of a test's transaction. */
export function savepoints<Tx extends object>(database: Database<Tx>, strict: Strict, outer: Tx): Begin<Tx> {
  const around: Around<Tx> = async (work) => {
    await database.execute(outer, "savepoint sekali", []);
    return work(outer).catch(async (error) => {
      await database.execute(outer, "rollback to savepoint sekali", []);
      throw error;
    });
  };
  return limited(database, strict, around, false);
}

/**
 * A deadlock ends the transaction.
 * If a handler catches the error, its later statements must not commit by themselves.
 */
async function withoutAutocommit<Tx extends object, T>(database: Database<Tx>, tx: Tx, work: (tx: Tx) => Promise<T>): Promise<T> {
  await database.execute(tx, "set @sekali_autocommit = @@autocommit, autocommit = 0", []);
  // This commits, so it comes after the rollback.
  const restore = () => database.execute(tx, "set autocommit = @sekali_autocommit", []);
  try {
    const value = await work(tx);
    await restore();
    return value;
  } catch (error) {
    await database.execute(tx, "rollback", []).then(restore).catch(ignore);
    throw error;
  }
}

/**
 * Runs work in a transaction that `around` opens, within the time limit.
 * Tells that transaction how it has ended.
 */
function limited<Tx extends object>(database: Database<Tx>, strict: Strict, around: Around<Tx>, commits: boolean): Begin<Tx> {
  const timeoutMs = database.timeoutMs ?? (strict === false ? undefined : DEFAULT_TIMEOUT_MS);
  return async <T>(work: Work<Tx, T>): Promise<T> => {
    const limit = new TimeLimit(timeoutMs);
    let transaction: Transaction<Tx> | undefined;
    const inside = async (tx: Tx): Promise<T> => {
      transaction = new Transaction(database, tx, strict);
      try {
        return await limit.on(work(transaction));
      } catch (error) {
        transaction.end(false);
        await transaction.guard.drain();
        throw error;
      }
    };
    try {
      const value = await Promise.race([around(inside), limit.overdue.promise]);
      transaction?.end(commits);
      return value;
    } finally {
      transaction?.end(false);
    }
  };
}

class TimeLimit {
  /** Rejects if the rollback after the limit takes too long. */
  readonly overdue = Promise.withResolvers<never>();

  constructor(private readonly ms: number | undefined) {}

  /**
   * Rejects if `work` takes too long.
   * The time runs from this call, so it leaves out the wait for a connection.
   */
  on<T>(work: Promise<T>): Promise<T> {
    if (!this.ms) return work;
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        const error = new Error(`the transaction took over ${this.ms} ms; move slow calls to prepare, or raise timeoutMs`);
        reject(error);
        setTimeout(this.overdue.reject, ROLLBACK_MS, error).unref();
      }, this.ms);
      work.finally(() => clearTimeout(timer)).then(resolve, reject);
    });
  }
}
