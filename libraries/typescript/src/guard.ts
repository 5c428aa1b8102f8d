/**
 * Knows which statements and savepoints of a handler are running, so that none is lost or outlives
 * its transaction.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";

/** How long calls that have started may take to end. */
const DRAIN_MS = 30_000;
const ENDS_TRANSACTION = /^\s*(begin|start\s+transaction|commit|end|abort|rollback)\b(?!\s+((work|transaction)\s+)?to\b)/i;
export const HAS_ENDED = "the transaction has ended; await every query in the handler";

/** The event's transaction, or one that a handler has nested in it. */
interface Level {
  tx: object;
  /**
   * Ends with the last transaction that is nested in this one.
   * Savepoints cannot overlap, so they take turns.
   */
  turn: Promise<unknown>;
  /** Ends with the last list of `$transaction([…])` in this one. */
  list?: Promise<unknown>;
  /**
   * Whether a statement from outside ran while it was open.
   * Its rollback would undo that statement too.
   */
  isShared?: boolean;
  /** Fails its work at once. */
  abandon?(error: Error): void;
}

/** A running statement of a strict handler. */
interface Statement {
  path: Path;
  ended?: Promise<unknown>;
}

/**
 * The levels and statements that have led to some code.
 * A statement leads to the hooks of a Prisma extension.
 */
type Path = readonly (Level | Statement)[];

/** Opens a savepoint around some work. */
type Savepoint<Tx, T> = (work: (inner: Tx) => Promise<T>) => Promise<T>;

const paths = new AsyncLocalStorage<Path>();
const here = (): Path => paths.getStore() ?? [];

/**
 * If one branch of a `Promise.all` fails, the others go on. After the rollback, their writes would
 * commit by themselves. On PostgreSQL, one that fails just before the commit would roll the event
 * back, and `commit` would still report success.
 */
export class Guard {
  /**
   * The first error that fails the event even if the handler catches it.
   * The event would otherwise commit without a write.
   */
  failure: unknown;
  /**
   * While it drains, the handlers have returned, and only the work that they did not await goes on.
   */
  private stage: "open" | "draining" | "ended" = "open";
  private readonly running = new Set<Promise<unknown>>();
  private readonly statements = new Set<Statement>();
  /** Ends with the last write of `inPlace`. */
  private placed: Promise<unknown> = Promise.resolve();
  private readonly root: Level;
  private readonly nested = new Set<Level>();
  private readonly failed = new WeakSet<object>();

  constructor(
    tx: object,
    private readonly isStrict: boolean,
  ) {
    this.root = { tx, turn: Promise.resolve() };
  }

  get isOpen(): boolean {
    return this.stage === "open";
  }

  get hasEnded(): boolean {
    return this.stage === "ended";
  }

  /** The innermost transaction of the running code. */
  get tx(): object {
    return this.level().tx;
  }

  /** Returns an error to throw, and fails the event with it. */
  refuse(message: string): Error {
    const error = new Error(message);
    this.failure ??= error;
    return error;
  }

  /** Throws if some SQL would begin or end a transaction. */
  expectStatement(text: unknown): void {
    if (typeof text !== "string" || !ENDS_TRANSACTION.test(text)) return;
    const message = "a handler must not begin or end a transaction; use a savepoint, or a connection of its own within outside(fn)";
    throw this.isStrict ? this.refuse(message) : new Error(message);
  }

  /**
   * Starts a statement, and makes `drain` wait for it.
   * For a strict handler, it also records beside which savepoints it runs.
   */
  start<T>(send: () => T): T {
    if (!this.isStrict) return this.counted(send());
    if (this.hasOutlivedItsLevel()) throw new Error("the nested transaction has failed; await every query in it");
    const statement: Statement = { path: here() };
    const result = paths.run([...here(), statement], send);
    if (result instanceof Promise) {
      this.share();
      const end = (): boolean => this.statements.delete(statement);
      statement.ended = result.then(end, end);
      this.statements.add(statement);
    }
    return this.counted(result);
  }

  /**
   * Sends a statement once no list is running.
   * The rollback of a failed list would undo it, although it reported success.
   */
  afterLists<T>(send: () => T): T | Promise<T> {
    const { list } = this.level();
    return list ? this.counted(list.then(() => this.afterLists(send))) : send();
  }

  /**
   * Runs a write of the library that the handler does not await.
   * It stays in the savepoint that is open just now.
   */
  inPlace(write: () => Promise<unknown>): void {
    if (this.hasOutlivedItsLevel()) return;
    this.afterLists(() => {
      this.share();
      const written = write().catch((error) => {
        this.failure ??= error;
      });
      this.placed = this.counted(Promise.all([this.placed, written]));
    });
  }

  /**
   * Runs `work` in a savepoint, when it is its turn.
   * Other queries wait for a list, which cannot depend on them.
   */
  nest<Tx extends object, T>(savepoint: Savepoint<Tx, T>, work: (inner: Tx) => T | Promise<T>, isList = false): Promise<T> {
    const parent = this.level();
    const result = this.counted(parent.turn.then(() => this.inSavepoint(parent, savepoint, work)));
    const end = (): void => {
      if (parent.list === ended) parent.list = undefined;
    };
    const ended: Promise<unknown> = result.then(end, end);
    parent.turn = ended;
    if (isList) parent.list = ended;
    return result;
  }

  /**
   * Waits for the calls that have started, and ends. Returns whether they have finished in time.
   */
  async drain(): Promise<boolean> {
    if (this.isOpen) this.stage = "draining";
    const finish = async (): Promise<void> => {
      while (this.running.size > 0) await Promise.all(this.running);
    };
    if (this.running.size > 0) await Promise.race([finish(), sleep(DRAIN_MS, null, { ref: false })]);
    this.stage = "ended";
    return this.running.size === 0;
  }

  /**
   * Lets nothing join any more. Open savepoints fail now, since later their rollback could reach
   * another request's transaction.
   */
  end(): void {
    this.stage = "ended";
    for (const level of this.nested) level.abandon?.(new Error(HAS_ENDED));
  }

  private counted<T>(result: T): T {
    if (result instanceof Promise) {
      const end = (): boolean => this.running.delete(ended);
      const ended: Promise<unknown> = result.then(end, end);
      this.running.add(ended);
    }
    return result;
  }

  private async inSavepoint<Tx extends object, T>(parent: Level, savepoint: Savepoint<Tx, T>, work: (inner: Tx) => T | Promise<T>): Promise<T> {
    await this.placed;
    if (this.hasEnded) throw new Error(HAS_ENDED);
    const isShared = [...this.statements].some((statement) => !here().includes(statement));
    const level: Level = { tx: parent.tx, turn: Promise.resolve(), isShared };
    const path = [...here(), level];
    const inside = (inner: Tx): Promise<T> =>
      new Promise((resolve, reject) => {
        level.tx = inner;
        level.abandon = reject;
        if (this.hasEnded) throw new Error(HAS_ENDED);
        paths.run(path, () => this.finish(level, () => work(inner))).then(resolve, reject);
      });
    this.nested.add(level);
    try {
      return await savepoint(inside);
    } catch (error) {
      const problem = "a nested transaction failed, and its rollback may have undone a query that ran beside it; await one before you start the other";
      if (level.isShared) this.failure ??= new Error(problem, { cause: error });
      throw error;
    } finally {
      this.nested.delete(level);
    }
  }

  /** Runs the work of a level, and then waits for what it has started. */
  private async finish<T>(level: Level, work: () => T | Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      this.failed.add(level);
      throw error;
    } finally {
      const own = [...this.statements].filter(({ path }) => path.includes(level));
      await Promise.all([level.turn, this.placed, ...own.map(({ ended }) => ended)]);
    }
  }

  /** Returns the innermost open level of the running code. */
  private level(): Level {
    return [...this.nested].findLast((level) => here().includes(level)) ?? this.root;
  }

  /** Marks the open savepoints to which the running code does not belong. */
  private share(): void {
    for (const level of this.nested) level.isShared ||= !here().includes(level);
  }

  /**
   * Returns whether the running code is a branch of a nested transaction that has failed.
   * Its writes must not reach the outer one.
   */
  private hasOutlivedItsLevel(): boolean {
    return here().some((step) => this.failed.has(step));
  }
}
