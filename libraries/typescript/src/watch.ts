/**
 * The `tx` that handlers get: a proxy that shows each of its queries to the guard, and refuses them
 * once the handlers are done.
 */

import { AsyncResource } from "node:async_hooks";
import { type Guard, HAS_ENDED } from "./guard.js";

type Method = (...values: unknown[]) => unknown;

const subjects = new WeakMap<object, object>();

/** `depth` reaches models such as `tx.user` and `tx.query.users`. */
export function watch<T extends object>(guard: Guard, subject: T, depth = 2): T {
  const get = (target: T, key: string | symbol): unknown => {
    const value: unknown = Reflect.get(target, key);
    if (typeof value !== "function" || key === "constructor") return depth > 0 && typeof value === "object" && value !== null ? watch(guard, value, depth - 1) : value;
    return (...values: unknown[]) => {
      if (!guard.isOpen) throw new Error(HAS_ENDED);
      const result = call(guard, String(key), value.bind(target), values);
      return isUnsent(String(key), result) ? watch(guard, result as object, 0) : result;
    };
  };
  const proxy = new Proxy(subject, { get });
  subjects.set(proxy, subject);
  return proxy;
}

function call(guard: Guard, name: string, method: Method, values: unknown[]): unknown {
  const [first, ...rest] = values;
  const watched = (inner: object): unknown => (first as Method)(watch(guard, inner));
  if (name === "transaction" && typeof first === "function") return guard.nest((work) => method(work, ...rest) as Promise<unknown>, watched);
  // Prisma's adapter calls `guard.nest` itself, since its extensions can also start a transaction.
  if (name === "$transaction") return method(Array.isArray(first) ? first.map((query: object) => subjects.get(query) ?? query) : watched, ...rest);
  if (["then", "catch", "finally"].includes(name)) return guard.afterLists(() => guard.start(() => method(...values)));
  if (!/query|execute/.test(name)) return guard.start(() => method(...values));
  guard.expectStatement(Object(first).text ?? first);
  // A driver would run a callback in the context of its socket, which belongs to no handler.
  return guard.start(() => method(...values.map((value) => (typeof value === "function" ? AsyncResource.bind(value as Method) : value))));
}

/**
 * Returns whether a method's result is a query that starts when it is awaited, or one of Drizzle's
 * steps towards such a query.
 */
function isUnsent(method: string, result: unknown): boolean {
  if (result instanceof Promise) return false;
  const { then, constructor: type } = Object(result);
  return typeof then === "function" || method === "with" || /Builder$|PreparedQuery$/.test(type?.[Symbol.for("drizzle:entityKind")]);
}
