/**
 * Ends PostgreSQL's local settings with the nested transaction that made them.
 *
 * A released savepoint keeps them. So `set_config('app.bypass_rls', 'on', true)` in
 * `prisma.$transaction` would apply to the rest of the handler.
 */

import type { Guard } from "./guard.js";
import { shared, withoutScope } from "./scope.js";

interface Raw {
  $queryRawUnsafe(sql: string, ...values: unknown[]): PromiseLike<unknown>;
}

/** Finds each setting's name. It is undefined if `set_config` gets it as a parameter. */
const SETTING = /\bset_config\s*\(\s*(?:'([^']+)')?|^\s*set\s+local\s+([\w.]+)/gi;

/** The earlier value of each setting that an open nested transaction has changed. */
const changed = shared("prisma-settings", () => new WeakMap<object, Map<string, unknown>>());

function query(tx: object, sql: string, ...values: unknown[]): Promise<unknown> {
  return withoutScope(async () => await (tx as Raw).$queryRawUnsafe(sql, ...values));
}

/**
 * Runs the work of a nested transaction, and then restores its settings.
 * After a failure, the rollback does that.
 */
export async function withLocalSettings<T>(inner: object, work: () => Promise<T>): Promise<T> {
  const outer = changed.get(inner);
  const own = new Map<string, unknown>();
  changed.set(inner, own);
  try {
    const value = await work();
    for (const [name, earlier] of own) await query(inner, "select set_config($1, $2, true)", name, earlier);
    return value;
  } finally {
    // In Prisma 6, all levels have one client.
    if (outer) changed.set(inner, outer);
    else changed.delete(inner);
  }
}

/**
 * Sends a statement. If it changes settings in a nested transaction, their values are read first.
 */
export function rememberingSettings(guard: Guard, text: string, send: () => Promise<unknown>): Promise<unknown> {
  const { tx } = guard;
  const own = changed.get(tx);
  const names = [...text.matchAll(SETTING)].map((match) => match[1] ?? match[2]);
  if (!own || names.length === 0) return send();
  const remember = async (): Promise<void> => {
    for (const name of names) {
      if (name === undefined) throw guard.refuse("a transaction in a handler is a savepoint, which would keep this setting; write its name into the SQL of set_config, so that the library can restore it, or use outside(fn)");
      const [{ value }] = (await query(tx, "select current_setting($1, true) as value", name)) as [{ value: unknown }];
      if (!own.has(name)) own.set(name, value);
    }
  };
  return remember().then(send);
}
