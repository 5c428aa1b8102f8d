/** Keeps a handler's queries inside its transaction, and out of savepoints to which they do not belong. */

import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";

/** How long calls that have started may take to end. */
const DRAIN_MS = 30_000;
const ENDS_TRANSACTION = /^\s*(begin|start\s+transaction|commit|end|abort|rollback)\b(?!\s+((work|transaction)\s+)?to\b)/i;

/** The event's transaction, or one that a handler has nested in it. */
interface Level {
  tx: object;
  /** Ends with the last transaction that is nested in this one. Savepoints cannot overlap, so they take turns. */
  turn: Promise<unknown>;
  /** Ends with the last list of `$transaction([…])` in this one. */
  list?: Promise<unknown>;
  /** Whether a statement from outside ran while it was open. Its rollback would undo that statement too. */
  isShared?: boolean;
}

/** The levels and statements that have led to the running code. A statement leads to the hooks of a Prisma extension. */
type Path = readonly object[];

const paths = new AsyncLocalStorage<Path>();
const here = (): Path => paths.getStore() ?? [];

/**
 * Refuses the queries that a handler starts after it has ended.
 *
 * If one branch of a `Promise.all` fails, the others go on. After the rollback, their writes would commit by themselves.
 * On PostgreSQL, one that fails just before the commit would roll the event back, and `commit` would still report success.
 */
export class Guard {
  /** The first error that fails the event even if the handler catches it. The event would otherwise commit without a write. */
  failure: unknown;
  /** Set once no statement can join the transaction any more. */
  hasEnded = false;
  private isOpen = true;
  private readonly running = new Set<Promise<unknown>>();
  /** The running statements of a strict handler. */
  private readonly statements = new Map<Path, Promise<unknown>>();
  /** Ends with the last write of `inPlace`. */
  private placed: Promise<unknown> = Promise.resolve();
  private readonly root: Level;
  private readonly open = new Set<Level>();
  private readonly failed = new WeakSet<object>();
  private readonly subjects = new WeakMap<object, object>();

  constructor(
    tx: object,
    private readonly isStrict: boolean,
  ) {
    this.root = { tx, turn: this.placed };
  }

  /** The innermost transaction of the running code. */
  get tx(): object {
    return this.level().tx;
  }

  /** Returns a proxy whose calls are watched. `depth` reaches models such as `tx.user` and `tx.query.users`. */
  watch<T extends object>(subject: T, depth = 2): T {
    const get = (target: T, name: string | symbol): unknown => {
      const value: unknown = Reflect.get(target, name);
      if (typeof value === "function" && name !== "constructor") return (...values: unknown[]) => this.call(target, String(name), value as () => unknown, values);
      return depth > 0 && typeof value === "object" && value !== null ? this.watch(value, depth - 1) : value;
    };
    const proxy = new Proxy(subject, { get });
    this.subjects.set(proxy, subject);
    return proxy;
  }

  /** Returns an error to throw, and fails the event with it. */
  refuse(message: string): Error {
    const error = new Error(message);
    this.failure ??= error;
    return error;
  }

  /** Runs a statement that did not come through `watch`. */
  async send<T>(text: string, start: () => Promise<T>): Promise<T> {
    this.expectStatement(text);
    return this.counted(this.afterLists(() => this.statement(start)));
  }

  /** Runs a write of the library that the handler does not await. It stays in the savepoint that is open just now. */
  inPlace(write: () => Promise<unknown>): void {
    if (this.isInFailed(here())) return;
    const { list } = this.level();
    const start = (): Promise<unknown> => {
      this.share(here());
      const written = write().catch((error) => {
        this.failure ??= error;
      });
      this.placed = Promise.all([this.placed, written]);
      return written;
    };
    this.counted(list ? this.afterLists(start) : start());
  }

  /** Runs `work` in a nested transaction, which `begin` opens. Other queries wait for a list, which cannot depend on them. */
  nest<Tx extends object, T>(begin: (work: (inner: Tx) => Promise<T>) => Promise<T>, work: (inner: Tx) => T | Promise<T>, isList = false): Promise<T> {
    const parent = this.level();
    const result = this.counted(parent.turn.then(() => this.inSavepoint(parent, begin, work)));
    const end = (): void => {
      if (parent.list === ended) parent.list = undefined;
    };
    const ended: Promise<unknown> = result.then(end, end);
    parent.turn = ended;
    if (isList) parent.list = ended;
    return result;
  }

  /** Refuses new calls on `tx`, and waits for those that have started. Returns whether they have ended in time. */
  async close(): Promise<boolean> {
    this.isOpen = false;
    const drain = async (): Promise<void> => {
      while (this.running.size > 0) await Promise.all(this.running);
    };
    if (this.running.size > 0) await Promise.race([drain(), sleep(DRAIN_MS, null, { ref: false })]);
    this.hasEnded = true;
    return this.running.size === 0;
  }

  private call(target: object, name: string, method: () => unknown, values: unknown[]): unknown {
    if (!this.isOpen) throw new Error("the transaction has ended; await every query in the handler");
    const apply = (...given: unknown[]): unknown => Reflect.apply(method, target, given);
    const [first, ...rest] = values;
    const watched = (inner: object): unknown => (first as (inner: object) => unknown)(this.watch(inner));
    let result: unknown;
    if (name === "transaction" && typeof first === "function") {
      result = this.nest((work) => apply(work, ...rest) as Promise<unknown>, watched);
    } else if (name === "$transaction") {
      // Prisma's adapter calls `nest` itself, since its extensions can also start one.
      result = apply(Array.isArray(first) ? first.map((query: object) => this.subjects.get(query) ?? query) : watched, ...rest);
    } else if (/^(then|catch|finally)$/.test(name)) {
      result = this.afterLists(() => this.statement(() => apply(...values)));
    } else if (/query|execute/.test(name)) {
      this.expectStatement(Object(first).text ?? first);
      // A driver would run a callback in the context of its socket, which belongs to no handler.
      result = this.statement(() => apply(...values.map((value) => (typeof value === "function" ? AsyncResource.bind(value as () => unknown) : value))));
    } else {
      result = this.statement(() => apply(...values));
    }
    if (result instanceof Promise) return this.counted(result);
    // The queries of Prisma and Drizzle start when they are awaited.
    return typeof Object(result).then === "function" ? this.watch(result as object, 0) : result;
  }

  private expectStatement(text: unknown): void {
    if (typeof text !== "string" || !ENDS_TRANSACTION.test(text)) return;
    const message = "a handler must not begin or end a transaction; use a savepoint";
    throw this.isStrict ? this.refuse(message) : new Error(message);
  }

  /** Makes `close` wait for a call. */
  private counted<T>(result: T): T {
    if (result instanceof Promise) {
      const end = (): boolean => this.running.delete(ended);
      const ended: Promise<unknown> = result.then(end, end);
      this.running.add(ended);
    }
    return result;
  }

  /** Starts a statement. For a strict handler, it also records beside which savepoints the statement runs. */
  private statement<T>(start: () => T): T {
    if (!this.isStrict) return start();
    if (this.isInFailed(here())) throw new Error("the nested transaction has failed; await every query in it");
    const path = [...here(), {}];
    const result = paths.run(path, start);
    if (result instanceof Promise) {
      this.share(path);
      const end = (): boolean => this.statements.delete(path);
      this.statements.set(path, result.then(end, end));
    }
    return result;
  }

  /** Starts a query once no list is running. The rollback of a failed list would undo it, although it reported success. */
  private afterLists<T>(start: () => T): T | Promise<T> {
    const { list } = this.level();
    return list ? list.then(() => this.afterLists(start)) : start();
  }

  private async inSavepoint<Tx extends object, T>(parent: Level, begin: (work: (inner: Tx) => Promise<T>) => Promise<T>, work: (inner: Tx) => T | Promise<T>): Promise<T> {
    await this.placed;
    if (this.hasEnded) throw new Error("the transaction has ended; await every query in the handler");
    const isShared = [...this.statements.keys()].some((path) => !here().includes(path.at(-1) ?? {}));
    const level: Level = { tx: parent.tx, turn: Promise.resolve(), isShared };
    const inside = async (inner: Tx): Promise<T> => {
      level.tx = inner;
      try {
        return await work(inner);
      } catch (error) {
        this.failed.add(level);
        throw error;
      } finally {
        const own = [...this.statements].filter(([path]) => path.includes(level));
        await Promise.all([level.turn, this.placed, ...own.map(([, ended]) => ended)]);
      }
    };
    const path = [...here(), level];
    this.open.add(level);
    try {
      return await begin((inner) => paths.run(path, inside, inner));
    } catch (error) {
      const problem = "a nested transaction failed, and its rollback may have undone a query that ran beside it; await one before you start the other";
      if (level.isShared) this.failure ??= new Error(problem, { cause: error });
      throw error;
    } finally {
      this.open.delete(level);
    }
  }

  private level(): Level {
    return this.open.size === 0 ? this.root : ([...this.open].reverse().find((level) => here().includes(level)) ?? this.root);
  }

  private share(path: Path): void {
    for (const level of this.open) level.isShared ||= !path.includes(level);
  }

  /** Returns whether the code is a branch that has outlived a failed nested transaction. Its writes must not reach the outer one. */
  private isInFailed(path: Path): boolean {
    return path.some((step) => this.failed.has(step));
  }
}
