/** Keeps a handler's queries inside its transaction. */

import { AsyncLocalStorage } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";

/** How long calls that have started may take to end. */
const DRAIN_MS = 30_000;
const ENDS_TRANSACTION = /^\s*(begin|start\s+transaction|commit|end|abort|rollback)\b(?!\s+((work|transaction)\s+)?to\b)/i;

/** Marks the code that a list runs itself, such as the hook of an extension. Its queries cannot wait for the list. */
const inList = new AsyncLocalStorage<true>();

/**
 * Refuses the queries that a handler starts after it has ended.
 *
 * If one branch of a `Promise.all` fails, the others go on. After the rollback, their writes would commit by themselves.
 * On PostgreSQL, one that fails just before the commit would roll the event back, and `commit` would still report success.
 */
export class Guard {
  private isOpen = true;
  private readonly running = new Set<Promise<unknown>>();
  private readonly subjects = new WeakMap<object, object>();
  /** Ends with the last of the running lists of `$transaction([…])`. */
  private list: Promise<unknown> | undefined;

  /** Returns a proxy whose calls are watched. `depth` reaches models such as `tx.user` and `tx.query.users`. */
  watch<T extends object>(subject: T, depth = 2): T {
    const get = (target: T, name: string | symbol): unknown => {
      const value: unknown = Reflect.get(target, name);
      if (typeof value === "function" && name !== "constructor") return (...values: unknown[]) => this.call(target, name, value as () => unknown, values);
      return depth > 0 && typeof value === "object" && value !== null ? this.watch(value, depth - 1) : value;
    };
    const proxy = new Proxy(subject, { get });
    this.subjects.set(proxy, subject);
    return proxy;
  }

  /** Refuses new calls, and waits for those that have started. */
  async close(): Promise<void> {
    this.isOpen = false;
    if (this.running.size > 0) await Promise.race([Promise.all(this.running), sleep(DRAIN_MS, null, { ref: false })]);
  }

  private call(target: object, name: string | symbol, method: () => unknown, values: unknown[]): unknown {
    const [first] = values;
    if (!this.isOpen) throw new Error("the transaction has ended; await every query in the handler");
    const text: unknown = Object(first).text ?? first;
    if (typeof text === "string" && /query|execute/.test(String(name)) && ENDS_TRANSACTION.test(text)) {
      throw new Error("a handler must not begin or end a transaction; use a savepoint");
    }
    const isNesting = /^\$?transaction$/.test(String(name));
    const run = (): unknown => Reflect.apply(method, target, isNesting ? [this.nested(first), ...values.slice(1)] : values);
    const isList = isNesting && Array.isArray(first);
    let result: unknown;
    if (isList) result = inList.run(true, run);
    else if (/^(then|catch|finally)$/.test(String(name))) result = this.afterLists(run);
    else result = run();
    if (result instanceof Promise) {
      const end = (): void => {
        this.running.delete(ended);
        if (this.list === ended) this.list = undefined;
      };
      const ended: Promise<unknown> = result.then(end, end);
      this.running.add(ended);
      if (isList) this.list = ended;
      return result;
    }
    // The queries of Prisma and Drizzle start when they are awaited.
    return typeof Object(result).then === "function" ? this.watch(result as object, 0) : result;
  }

  /** Starts a query once no list is running. The rollback of a failed list would undo it, although it reported success. */
  private afterLists(start: () => unknown): unknown {
    return this.list && !inList.getStore() ? this.list.then(() => this.afterLists(start)) : start();
  }

  /** Adapts the work of a nested transaction. A list of queries counts as one call, so `close` lets all of it run. */
  private nested(work: unknown): unknown {
    if (typeof work === "function") return (inner: object) => work(this.watch(inner));
    return Array.isArray(work) ? work.map((query: object) => this.subjects.get(query) ?? query) : work;
  }
}
