/** Begins and ends the library's transactions, within a share of the pool and a time limit. */

import { type Database, ignore, Transaction } from "./database.js";
import { Slots } from "./slots.js";

export const DEFAULT_TIMEOUT_MS = 30_000;
/** How long the answer waits for the rollback after the time limit. A statement that hangs holds up the rollback too. */
const ROLLBACK_MS = 1000;
/** The connections that the library uses if it cannot learn the size of the pool. */
const CAUTIOUS_CONNECTIONS = 2;

type Work<Tx extends object, T> = (tx: Transaction<Tx>) => Promise<T>;
export type Begin<Tx extends object> = <T>(work: Work<Tx, T>) => Promise<T>;

/** Opens a transaction around some work, and commits it. */
type Around<Tx> = <T>(work: (tx: Tx) => Promise<T>) => Promise<T>;

/** Returns the function that runs work in a new transaction. */
export function transactions<Tx extends object>(database: Database<Tx>, isStrict: boolean, connections: number | undefined): Begin<Tx> {
  const half = database.poolSize ? Math.max(1, Math.floor(database.poolSize / 2)) : CAUTIOUS_CONNECTIONS;
  // SQLite has one writer, and a second one would block the thread on which the first has to finish.
  const limit = database.dialect === "sqlite" ? 1 : (connections ?? half);
  const slots = Slots.of(database.hook?.clients[0] ?? database);
  const around: Around<Tx> = (work) => database.transaction(database.dialect === "mysql" ? (tx) => withoutAutocommit(database, tx, work) : work);
  return limited(database, isStrict, (work) => slots.run(limit, () => around(work)));
}

/** Returns the function that runs work in a savepoint of a test's transaction. */
export function savepoints<Tx extends object>(database: Database<Tx>, isStrict: boolean, outer: Tx): Begin<Tx> {
  return limited(database, isStrict, async (work) => {
    await database.execute(outer, "savepoint sekali", []);
    return work(outer).catch(async (error) => {
      await database.execute(outer, "rollback to savepoint sekali", []);
      throw error;
    });
  });
}

/** A deadlock ends the transaction. If a handler catches the error, its later statements must not commit by themselves. */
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

function limited<Tx extends object>(database: Database<Tx>, isStrict: boolean, around: Around<Tx>): Begin<Tx> {
  const timeoutMs = database.timeoutMs ?? (isStrict ? DEFAULT_TIMEOUT_MS : undefined);
  return <T>(work: Work<Tx, T>) =>
    new Promise<T>((resolve, reject) => {
      let transaction: Transaction<Tx> | undefined;
      let timer: NodeJS.Timeout | undefined;
      const timeout = (_: unknown, stop: (error: Error) => void): void => {
        timer = setTimeout(() => {
          const error = new Error(`the transaction took over ${timeoutMs} ms; move slow calls to prepare, or raise timeoutMs`);
          stop(error);
          setTimeout(reject, ROLLBACK_MS, error).unref();
        }, timeoutMs);
      };
      const inside = async (tx: Tx): Promise<T> => {
        transaction = new Transaction(database, tx, isStrict);
        try {
          return await (timeoutMs ? Promise.race([work(transaction), new Promise<never>(timeout)]) : work(transaction));
        } catch (error) {
          transaction.end(false);
          await transaction.guard.close();
          throw error;
        } finally {
          clearTimeout(timer);
        }
      };
      const ended = around(inside).then((value) => {
        transaction?.end(true);
        return value;
      });
      ended.finally(() => transaction?.end(false)).then(resolve, reject);
    });
}
