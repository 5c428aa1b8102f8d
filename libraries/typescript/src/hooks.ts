/**
 * Hooks on the drivers below the adapters.
 * Each changes the instance that the application already has, since a wrapper would leak.
 *
 * Installing one never fails. If it does not hold, `findHookProblem` finds that out.
 */

import { AsyncResource } from "node:async_hooks";
import type { EventEmitter } from "node:events";
import { type Scope, scopeOf, shared, withoutScope } from "./scope.js";

type Method = (...values: unknown[]) => unknown;
type Callback = (error: unknown, ...results: unknown[]) => void;

/** The methods that are hooks. */
const hooks = shared("hooks", () => new WeakSet<object>());
/** The connections that a handler with `strict: false` has taken from a pool. */
const lent = shared("lent", () => new WeakMap<object, Scope>());

/** Replaces a method, once. `asUsual` calls the original. */
export function wrap<Self, Values extends unknown[]>(target: object, name: string, hook: (asUsual: (...values: Values) => never, values: Values, self: Self) => unknown): void {
  const original: Method = Reflect.get(target, name);
  if (typeof original !== "function" || hooks.has(original)) return;
  function hooked(this: Self, ...values: Values): unknown {
    return hook((...given) => original.apply(this, given) as never, values, this);
  }
  hooks.add(hooked);
  Reflect.defineProperty(target, name, { value: hooked, writable: true, configurable: true });
}

function textOf(statement: unknown): string {
  const { text, sql } = Object(statement);
  return String(text ?? sql ?? statement);
}

function splitCallback(values: unknown[]): [unknown[], Callback | undefined] {
  const at = values.findIndex((value) => typeof value === "function");
  return at < 0 ? [values, undefined] : [values.slice(0, at), values[at] as Callback];
}

/** Calls a method that takes a callback, and returns all of its results. */
function promised(method: Method, values: unknown[]): Promise<unknown[]> {
  return new Promise((resolve, reject) => method(...values, (error: unknown, ...results: unknown[]) => (error ? reject(error) : resolve(results))));
}

/** Hands results to the caller in the way that it asked for them. */
function settle(results: Promise<unknown[]>, callback: Callback | undefined): unknown {
  if (!callback) return results.then(([first]) => first);
  results.then((all) => callback(null, ...all), callback);
  return undefined;
}

/**
 * Hooks a pool of pg, or the callback pool of mysql2, on which all of its promise pools are built.
 */
export function hookPool(pool: EventEmitter, connect: "connect" | "getConnection"): void {
  if (hooks.has(Reflect.get(pool, connect))) return;
  const statements = connect === "connect" ? ["query"] : ["query", "execute"];
  for (const name of statements) {
    wrap(pool, name, (asUsual, all) => {
      const scope = scopeOf(pool, "statement");
      if (!scope) return asUsual(...all);
      const [values, callback] = splitCallback(all);
      // The driver would run the callback outside of the scope.
      if (!scope.isStrict) return callback ? asUsual(...values, AsyncResource.bind(callback)) : asUsual(...all);
      const inside = (connection: object) => promised(Reflect.get(connection, name).bind(connection), values);
      return settle(scope.send(textOf(values[0]), inside, () => promised(asUsual, values)), callback);
    });
  }
  const lend = (connection: object, scope: Scope): void => {
    lent.set(connection, scope);
    for (const name of statements) {
      wrap(connection, name, (asUsual, values) => {
        lent.get(connection)?.noteStatement(textOf(values[0]));
        return asUsual(...values);
      });
    }
  };
  pool.on?.("acquire", (connection: object) => lent.delete(connection));
  // mysql2 hands a connection to a waiter without that event.
  wrap(pool, "releaseConnection", (asUsual, [connection]: [object]) => {
    lent.delete(connection);
    return asUsual(connection);
  });
  // A pool's own `query` also comes here, so with `strict: false` this sees every write.
  wrap(pool, connect, (asUsual, all) => {
    const scope = scopeOf(pool, "connection");
    if (!scope) return asUsual(...all);
    const [, callback] = splitCallback(all);
    const take = () => withoutScope(() => promised(asUsual, []));
    if (scope.isStrict) return settle(scope.refuse(`${connect}() on the pool, or a transaction on it,`, take), callback);
    const results = take().then((results) => {
      lend(results[0] as object, scope);
      return results;
    });
    return settle(results, callback);
  });
}

/** Hooks methods that need a connection of their own, and that are mostly used to write. */
function hookOwnConnection(client: object, key: object, names: string[]): void {
  for (const name of names) {
    wrap(client, name, (asUsual, values) => {
      const scope = scopeOf(key, "connection");
      if (scope?.isStrict) return scope.refuse(`${name}() on the client`, () => asUsual(...values));
      scope?.note("beside");
      return asUsual(...values);
    });
  }
}

export function hookLibsql(client: object): void {
  hookOwnConnection(client, client, ["transaction", "batch", "executeMultiple", "migrate"]);
  wrap(client, "execute", (asUsual, values) => {
    const scope = scopeOf(client, "statement");
    const text = textOf(values[0]);
    if (scope?.isStrict) return scope.send(text, (tx: { execute: (...values: unknown[]) => Promise<unknown> }) => tx.execute(...values), () => asUsual(...values));
    scope?.noteStatement(text);
    return asUsual(...values);
  });
}

/**
 * A query of postgres.js. When it is awaited, it passes itself to the `handler` of its pool or
 * transaction.
 */
interface PostgresQuery extends Promise<unknown> {
  strings: string[];
  executed: boolean;
  cursorFn?: unknown;
  /** The queries of a `batch`. */
  parts?: PostgresQuery[];
  handler(query: PostgresQuery): void;
  reject(error: unknown): void;
}

export interface Postgres {
  unsafe(text: string): PostgresQuery;
}

/**
 * Hooks a pool of postgres.js. That is a function, so the hook is on its queries.
 * Returns what identifies the pool in them.
 */
export function hookPostgres(sql: Postgres): object {
  const sample = sql.unsafe("");
  hookOwnConnection(sql, sample.handler, ["begin", "reserve", "file"]);
  wrap(Object.getPrototypeOf(sample), "handle", (asUsual, _: [], query: PostgresQuery) => {
    const scope = query.executed ? undefined : scopeOf(query.handler, "statement");
    // A query also reads its options from its handler.
    if (scope?.isStrict) query.handler = Object.assign(routed(scope, query.handler), query.handler);
    else scope?.noteStatement(textOfQuery(query));
    return asUsual();
  });
  return sample.handler;
}

function textOfQuery({ parts, strings }: PostgresQuery): string {
  return parts?.map(textOfQuery).join(";") ?? strings.join("?");
}

/** Returns a handler that passes a query to the event's transaction in place of the pool. */
function routed(scope: Scope, ofPool: PostgresQuery["handler"]): PostgresQuery["handler"] {
  return (query) => {
    const sendTo = async (handler: PostgresQuery["handler"]): Promise<unknown> => {
      handler(query);
      return query;
    };
    const asUsual = () => sendTo(ofPool);
    // Any statement in a cursor's loop would wait for the cursor, and so would the rollback.
    const sent = query.cursorFn ? scope.refuse("a cursor", asUsual) : scope.send(textOfQuery(query), (tx: Postgres) => sendTo(tx.unsafe("").handler), asUsual);
    sent.catch((error) => query.reject(error));
  };
}
