/** What an adapter provides, and what makes its transactions safe. */

import { Guard } from "./guard.js";

export type Dialect = "postgresql" | "mysql" | "sqlite";

/** An application's database layer. `Tx` is what handlers get. Statements have `?` for their parameters. */
export interface Database<Tx extends object> {
  dialect: Dialect;
  /** After this time a transaction is rolled back. */
  timeoutMs?: number;
  /** Runs `work` on a connection of its own. Commits if it resolves, and rolls back otherwise. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** Returns the number of changed rows. If `isLast` is set, the commit may be sent with the statement. */
  execute(tx: Tx, sql: string, values: unknown[], isLast?: boolean): Promise<number>;
  query(tx: Tx, sql: string, values: unknown[]): Promise<unknown[]>;
  /** Wraps `tx` so that the transactions that a handler starts on it become savepoints. `expectOpen` throws once `tx` has ended. */
  nesting?(tx: Tx, expectOpen: () => void): Tx;
}

/** An open transaction, as the library uses it. */
export class Transaction<Tx extends object> {
  readonly dialect: Dialect;
  /** What handlers get. It refuses every use once they are done. */
  readonly forHandlers: Tx;
  readonly guard = new Guard();
  /** After the time limit, the library's own work goes on too, and must stop here. */
  hasEnded = false;

  constructor(
    private readonly database: Database<Tx>,
    private readonly tx: Tx,
  ) {
    this.dialect = database.dialect;
    this.forHandlers = this.guard.watch(database.nesting?.(tx, () => this.open()) ?? tx);
  }

  execute(sql: string, values: unknown[] = [], isLast = false): Promise<number> {
    return this.database.execute(this.open(), sql, values, isLast);
  }

  query(sql: string, values: unknown[]): Promise<unknown[]> {
    return this.database.query(this.open(), sql, values);
  }

  private open(): Tx {
    if (this.hasEnded) throw new Error("the transaction has ended");
    return this.tx;
  }
}

export type Begin<Tx extends object> = <T>(work: (tx: Transaction<Tx>) => Promise<T>) => Promise<T>;

/** Returns the function that runs work in a new transaction. */
export function transactions<Tx extends object>(database: Database<Tx>): Begin<Tx> {
  const begin: Begin<Tx> = (work) =>
    database.transaction(async (tx) => {
      if (database.dialect !== "mysql") return limited(database, tx, work);
      // A deadlock ends the transaction. If a handler catches the error, its later statements must not commit by themselves.
      await database.execute(tx, "set @sekali_autocommit = @@autocommit, autocommit = 0", []);
      // This commits, so it comes after the rollback.
      const restore = () => database.execute(tx, "set autocommit = @sekali_autocommit", []);
      try {
        const value = await limited(database, tx, work);
        await restore();
        return value;
      } catch (error) {
        await database.execute(tx, "rollback", []).then(restore).catch(ignore);
        throw error;
      }
    });
  if (database.dialect !== "sqlite") return begin;
  // SQLite has one writer, and a second one would block the thread on which the first has to finish.
  let last: Promise<unknown> = Promise.resolve();
  return (work) => {
    const result = last.then(() => begin(work));
    last = result.catch(ignore);
    return result;
  };
}

/** Returns the function that runs work in a savepoint of a test's transaction. */
export function savepoints<Tx extends object>(database: Database<Tx>, outer: Tx): Begin<Tx> {
  return async (work) => {
    await database.execute(outer, "savepoint sekali", []);
    return limited(database, outer, work).catch(async (error) => {
      await database.execute(outer, "rollback to savepoint sekali", []);
      throw error;
    });
  };
}

async function limited<Tx extends object, T>(database: Database<Tx>, tx: Tx, work: (tx: Transaction<Tx>) => Promise<T>): Promise<T> {
  const [transaction, { timeoutMs }] = [new Transaction(database, tx), database];
  let timer: NodeJS.Timeout | undefined;
  const timeout = (_: unknown, reject: (error: Error) => void) => {
    timer = setTimeout(() => reject(new Error(`the transaction took over ${timeoutMs} ms; move slow calls to prepare, or raise timeoutMs`)), timeoutMs);
  };
  try {
    return await (timeoutMs ? Promise.race([work(transaction), new Promise<never>(timeout)]) : work(transaction));
  } finally {
    clearTimeout(timer);
    transaction.hasEnded = true;
    await transaction.guard.close();
  }
}

/** For the error of a clean-up on a lost connection, which would hide the first error. */
export function ignore(): void {}

/** Replaces each `?` with `$1`, `$2` and so on. */
export function numbered(sql: string): string {
  let count = 0;
  return sql.replaceAll("?", () => `$${++count}`);
}

/** Returns whether the database asks for the transaction to be run again. Each client has its own place for the code. */
export function isConflict(error: unknown, depth = 0): boolean {
  if (typeof error !== "object" || error === null || depth > 6) return false;
  const { code, errno, originalCode, cause, meta, driverAdapterError } = error as Record<string, unknown>;
  const codes = ["40001", "40P01", "1020", "1213", "P2034", "SQLITE_BUSY"];
  return [code, errno, originalCode].some((one) => codes.includes(String(one))) || [cause, meta, driverAdapterError].some((inner) => isConflict(inner, depth + 1));
}
