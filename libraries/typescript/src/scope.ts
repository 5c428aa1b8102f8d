/**
 * Tells the hooks on the application's own client which handler is running.
 *
 * A hook sends that handler's statements into the event's transaction. With `strict: false`, it
 * only notes the writes. Only handlers run in a scope. `prepare`, tasks and `after` handlers do
 * not.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { type Hook, ignore, type Transaction, type Use } from "./database.js";

/** The names of the handlers that have left their transaction. */
export interface Notes {
  beside: Set<string>;
  outside: Set<string>;
}

/** Stands in for a scope while the hook is being checked. */
interface Probe {
  seen: Use | null;
}

const WRITE = /(^|;)\s*(replace|truncate|create|alter|drop|call|copy|do|load)\b|(^|[;()])\s*(insert|update|delete|merge)\b(?!\s*\()/i;
const COMMENT_OR_TEXT = /--.*|\/\*[\s\S]*?\*\/|'[^']*'/g;

/**
 * Returns a value that all copies of this library in a process share.
 * Next.js loads a module more than once.
 */
export function shared<T>(name: string, create: () => T): T {
  const [values, key] = [globalThis as Record<symbol, T>, Symbol.for(`sekali-app.${name}`)];
  values[key] ??= create();
  return values[key];
}

const storage = shared("scope", () => new AsyncLocalStorage<Scope | Probe | undefined>());
/** The scope that `outside` has left. */
const left = shared("left", () => new AsyncLocalStorage<Scope | undefined>());

/** One run of one handler. */
export class Scope {
  constructor(
    readonly transaction: Transaction<object>,
    readonly handler: string,
    private readonly notes: Notes,
  ) {}

  get isStrict(): boolean {
    return this.transaction.isStrict;
  }

  /**
   * Runs the handler. A query that it returns starts only when it is awaited, so that happens in
   * the scope too.
   */
  run(handler: () => unknown): Promise<unknown> {
    return storage.run(this, async () => await handler());
  }

  /** Runs a statement on the transaction's connection. */
  send<T>(text: string, inside: (connection: never) => Promise<T>, asUsual: () => Promise<T>): Promise<T> {
    const { guard, hook } = this.transaction;
    return this.whileOpen(async () => {
      guard.expectStatement(text);
      return guard.afterLists(() => guard.start(() => inside(hook?.connection(guard.tx) as never)));
    }, asUsual);
  }

  /** Fails the event, because `what` would leave its transaction. */
  refuse<T>(what: string, asUsual: () => T | Promise<T>): Promise<T> {
    const problem = `${what} would take a second connection, outside of the event's transaction; use the handler's tx, or outside(fn) if that is meant`;
    return this.whileOpen(() => Promise.reject(this.transaction.guard.refuse(problem)), asUsual);
  }

  /**
   * Work that the handler did not await runs as usual after a commit.
   * After a rollback, the retry would repeat it.
   */
  async whileOpen<T>(inside: () => Promise<T>, asUsual: () => T | Promise<T>): Promise<T> {
    if (!this.transaction.guard.hasEnded) return inside();
    if (await this.transaction.ending) return asUsual();
    throw new Error("the event's transaction was rolled back; await every query in the handler, or use outside(fn)");
  }

  note(how: keyof Notes): void {
    this.notes[how].add(this.handler);
  }

  /** Notes a statement that runs beside the transaction, if it is a write. */
  noteStatement(text: string): void {
    if (WRITE.test(text.replace(COMMENT_OR_TEXT, " "))) this.note("beside");
  }
}

/** Returns the scope of the running handler, if there is one. */
export function currentScope(): Scope | undefined {
  const scope = storage.getStore();
  return scope && "transaction" in scope ? scope : undefined;
}

/** Returns whether a handler is running and its transaction is open, also within `outside`. */
export function isInHandler(): boolean {
  const scope = currentScope() ?? left.getStore();
  return scope !== undefined && scope.transaction.isCommitted === undefined;
}

/**
 * Returns the scope in which a hooked client is being used, if the handler's transaction is one of
 * that client.
 */
export function scopeOf(client: object, use: Use): Scope | undefined {
  const scope = storage.getStore();
  if (scope && "seen" in scope) {
    scope.seen = use;
    throw new Error("this statement only checks the hook");
  }
  return scope?.transaction.hook?.clients.includes(client) && !scope.transaction.isCommitted ? scope : undefined;
}

/** Runs code that belongs to no handler. So do the sockets and timers that it creates. */
export function withoutScope<T>(work: () => T): T {
  return storage.run(undefined, work);
}

/**
 * Lets `work` use the application's client beside the event's transaction.
 * Its writes stay after a rollback, and a retry repeats them.
 */
export async function outside<T>(work: () => T): Promise<Awaited<T>> {
  const scope = currentScope();
  scope?.note("outside");
  return await left.run(scope ?? left.getStore(), () => withoutScope(async () => await work()));
}

/**
 * Returns why the hook does not work, unless it sees each of its probes.
 * They reach the database only if it does not.
 */
export async function findHookProblem(hook: Hook<never> | undefined): Promise<string | undefined> {
  if (!hook) return "the library has no hook for the database's driver";
  for (const [use, probes] of Object.entries(hook.probes)) {
    for (const send of probes) {
      const probe: Probe = { seen: null };
      await storage.run(probe, async () => await send()).catch(ignore);
      if (probe.seen !== use) return `a ${use} got past the hook on the database's client`;
    }
  }
  return undefined;
}
