/**
 * The hook on a PrismaClient. It is on private methods, through which all extensions of the client pass.
 *
 * It must stay above Prisma's dataloader. That batches the queries of several requests, which would then read each other's uncommitted rows.
 */

import type { Hook } from "./database.js";
import { wrap } from "./hooks.js";
import { nest, type PrismaScope, type Query, transactionOf, type Work } from "./prisma-nesting.js";
import { type Scope, scopeOf } from "./scope.js";

interface Request {
  action: string;
  args: unknown;
  transaction?: { id: unknown };
}

interface Options {
  isolationLevel?: string;
}

const WRITES = /^(create|update|upsert|delete)/;

export function hookPrisma(given: object): Hook<object> {
  const client: object = Reflect.get(given, "_originalClient") ?? given;
  wrap(client, "_request", (asUsual, [request]: [Request]) => {
    const scope = scopeOf(client, "statement");
    const isOwn = scope && request.transaction && request.transaction.id === transactionOf(scope.transaction.guard.tx as PrismaScope)?.id;
    if (!scope || isOwn) return asUsual(request);
    const text = request.action.endsWith("Raw") ? rawText(request.args) : "";
    if (!scope.isStrict) {
      if (WRITES.test(request.action)) scope.note("beside");
      scope.noteStatement(text);
      return asUsual(request);
    }
    if (request.transaction) return scope.refuse("a transaction that began before the handler", () => asUsual(request));
    return scope.send(text, (transaction) => asUsual({ ...request, transaction }), () => asUsual(request));
  });
  wrap(client, "_transactionWithArray", (asUsual, [call]: [{ promises: Query[]; options?: Options }]) => {
    const scope = scopeOf(client, "connection");
    return scope?.isStrict ? nestIn(scope, call.promises, call.options, () => asUsual(call)) : asUsual(call);
  });
  wrap(client, "_transactionWithCallback", (asUsual, [call]: [{ callback(tx: PrismaScope): Promise<unknown>; options?: Options }], self: PrismaScope) => {
    const scope = scopeOf(client, "connection");
    if (!scope?.isStrict || transactionOf(self)) return asUsual(call);
    // The callback gets the client that it was started on, with its extensions. The hook takes its queries into the savepoint.
    return nestIn(scope, () => call.callback(self), call.options, () => asUsual(call));
  });
  const prisma = given as { $queryRawUnsafe(sql: string): unknown; $transaction(work: unknown): unknown };
  return {
    clients: [client],
    connection: (tx) => transactionOf(tx as PrismaScope),
    probes: { statement: [() => prisma.$queryRawUnsafe("select 1")], connection: [() => prisma.$transaction([]), () => prisma.$transaction(async () => {})] },
  };
}

/** Runs a transaction of the application's client in a savepoint of the event's. */
function nestIn(scope: Scope, work: Work, options: Options | undefined, asUsual: () => unknown): Promise<unknown> {
  const [{ transaction }, isolationLevel] = [scope, options?.isolationLevel];
  return scope.whileOpen(async () => {
    // Code that counts on such a level would lose updates in silence.
    if (isolationLevel && !isolationLevel.startsWith("Read")) {
      throw transaction.guard.refuse(`a transaction in a handler is a savepoint, which cannot be ${isolationLevel}; remove isolationLevel, and give the handler a \`lock\``);
    }
    return nest(transaction.guard.tx as PrismaScope, work, () => transaction.open(), transaction.guard);
  }, asUsual);
}

/** Returns the SQL of `$queryRaw` and its relatives, whose first argument is a text, a template or an `Sql`. */
function rawText(values: unknown): string {
  const [first] = Array.isArray(values) ? values : [values];
  const { strings = first, sql } = Object(first);
  return Array.isArray(strings) ? strings.join("?") : String(sql ?? first);
}
