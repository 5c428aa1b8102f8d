/** What an adapter provides, and the transaction that the library makes of it. */

import { Guard } from "./guard.js";
import { watch } from "./watch.js";

export type Dialect = "postgresql" | "mysql" | "sqlite";

/**
 * An application's database layer. `Tx` is what handlers get.
 * Statements have `?` for their parameters.
 */
export interface Database<Tx extends object> {
  dialect: Dialect;
  /** After this time a transaction is rolled back. */
  timeoutMs?: number;
  /** How many connections the application's pool has. */
  poolSize?: number;
  hook?: Hook<Tx>;
  /** Runs `work` on a connection of its own. Commits if it resolves, and rolls back otherwise. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /**
   * Returns the number of changed rows.
   * If `isLast` is set, the commit may be sent with the statement.
   */
  execute(tx: Tx, sql: string, values: unknown[], isLast?: boolean): Promise<number>;
  query(tx: Tx, sql: string, values: unknown[]): Promise<unknown[]>;
  /**
   * Wraps `tx` so that the transactions that a handler starts on it become savepoints.
   * `expectOpen` throws once `tx` has ended.
   */
  nesting?(tx: Tx, expectOpen: () => void, guard?: Guard): Tx;
}

/**
 * Describes the hook that an adapter has put on the application's own client.
 * It is outside of semver.
 */
export interface Hook<Tx> {
  /** What the hook passes to `scopeOf`: the primary, and then any replicas. */
  clients: readonly object[];
  /** Returns what the hook needs to send a statement into `tx`, if that is there. */
  connection(tx: Tx): unknown;
  /** Each uses the client as an application would, and changes nothing. */
  probes: Record<Use, readonly (() => unknown)[]>;
}

/**
 * What an application asks of its client: to run one statement, or to keep a connection for
 * several.
 */
export type Use = "statement" | "connection";

export interface AdapterOptions {
  /** How long a transaction may take. The default is 30 s. */
  timeoutMs?: number;
}

/** The setting `strict`. If it is undefined, handlers are strict as long as the hook works. */
export type Strict = boolean | undefined;

/** An open transaction, as the library uses it. */
export class Transaction<Tx extends object> {
  readonly dialect: Dialect;
  readonly hook: Hook<object> | undefined;
  /** Whether statements through the application's own client join it. */
  readonly isStrict: boolean;
  readonly guard: Guard;
  /** What handlers get. It refuses every use once they are done. */
  readonly forHandlers: Tx;
  /** Resolves to whether it has committed. */
  readonly ending: Promise<boolean>;
  /** Undefined until it has ended. */
  isCommitted: boolean | undefined;
  private resolveEnding: (isCommitted: boolean) => void = ignore;

  constructor(
    private readonly database: Database<Tx>,
    private readonly tx: Tx,
    strict: Strict,
  ) {
    this.dialect = database.dialect;
    this.hook = database.hook as Hook<object> | undefined;
    this.isStrict = strict !== false && Boolean(this.hook?.connection(tx));
    if (strict && !this.isStrict) throw new Error("`strict` cannot work, because the transaction does not show its connection; upgrade sekali-app");
    this.guard = new Guard(tx, this.isStrict);
    this.forHandlers = watch(this.guard, database.nesting?.(tx, () => this.open(), this.guard) ?? tx);
    this.ending = new Promise((resolve) => {
      this.resolveEnding = resolve;
    });
  }

  execute(sql: string, values: unknown[] = [], isLast = false): Promise<number> {
    return this.database.execute(this.open(), sql, values, isLast);
  }

  query(sql: string, values: unknown[]): Promise<unknown[]> {
    return this.database.query(this.open(), sql, values);
  }

  /**
   * Refuses all further statements, and tells the work that was not awaited how the transaction has
   * ended.
   */
  end(isCommitted: boolean): void {
    this.isCommitted ??= isCommitted;
    this.guard.end();
    this.resolveEnding(this.isCommitted);
  }

  /**
   * Throws if it has ended. After the time limit, the library's own work goes on too, and must stop
   * here.
   */
  open(): Tx {
    if (this.isCommitted !== undefined) throw new Error("the transaction has ended");
    return this.tx;
  }
}

/** For the error of a clean-up on a lost connection, which would hide the first error. */
export function ignore(): void {}

/** Replaces each `?` with `$1`, `$2` and so on. */
export function numbered(sql: string): string {
  let count = 0;
  return sql.replaceAll("?", () => `$${++count}`);
}

/** Returns whether the database asks for the transaction to be run again. */
export function isConflict(error: unknown): boolean {
  return hasCode(error, ["40001", "40P01", "1020", "1213", "P2034", "SQLITE_BUSY"]);
}

/** Returns whether a statement has conflicted with another transaction, or timed out. */
export function isContention(error: unknown): boolean {
  return isConflict(error) || hasCode(error, ["55P03", "57014", "1205"]);
}

/** Returns whether PostgreSQL has refused a statement because an earlier one failed. */
export function isAborted(error: unknown): boolean {
  return hasCode(error, ["25P02"]);
}

/** Each client has its own place for the code. */
function hasCode(error: unknown, codes: string[], depth = 0): boolean {
  if (typeof error !== "object" || error === null || depth > 6) return false;
  const { code, errno, originalCode, cause, meta, driverAdapterError } = error as Record<string, unknown>;
  return [code, errno, originalCode].some((one) => codes.includes(String(one))) || [cause, meta, driverAdapterError].some((inner) => hasCode(inner, codes, depth + 1));
}
