/**
 * The hook on a PrismaClient. It is on private methods, through which all extensions of the client
 * pass.
 *
 * It must stay above Prisma's dataloader. That batches the queries of several requests, which would
 * then read each other's uncommitted rows.
 */

import { type Hook, ignore } from "./database.js";
import { wrap } from "./hooks.js";
import { nestInPrisma, type PrismaScope, type Query, type TransactionId, transactionOf, type Work } from "./prisma-nesting.js";
import { rememberingSettings } from "./prisma-settings.js";
import { currentScope, type Scope, scopeOf, shared } from "./scope.js";

interface Request {
  action: string;
  args: unknown;
  transaction?: TransactionId;
}

interface Options {
  isolationLevel?: string;
}

const WRITES = /^(create|update|upsert|delete)/;
const WRITES_RELATION = /^(create|update|upsert|delete|connect|disconnect|set$)/;

/** The transactions of the clients that `lend` has made. */
const lent = shared("prisma-lent", () => new WeakSet<object>());
/** Ends with the last request of each event's transaction. */
const queues = shared("prisma-queues", () => new WeakMap<object, Promise<unknown>>());

export function hookPrisma(given: object): Hook<object> {
  const client: object = Reflect.get(given, "_originalClient") ?? given;
  wrap(client, "_request", (asUsual, [request]: [Request]) => {
    const scope = scopeOf(client, "statement");
    if (!scope) return asUsual(request);
    const text = request.action.endsWith("Raw") ? rawText(request.args) : "";
    const send = (routed: Request) => (scope.isStrict ? rememberingSettings(scope.transaction.guard, text, () => asUsual(routed)) : asUsual(routed));
    return route(scope, request, text, send);
  });
  // In a transaction, Prisma batches the requests of one tick.
  // After an error it drops the rest, and resolves them with undefined.
  wrap(client, "_executeRequest", (asUsual, [request]: [Request]) => {
    const scope = currentScope();
    if (!scope || !isIn(scope, request.transaction)) return asUsual(request);
    const result = Promise.resolve(queues.get(scope.transaction)).then(() => asUsual(request));
    queues.set(scope.transaction, result.catch(ignore));
    return result;
  });
  wrap(client, "_transactionWithArray", (asUsual, [call]: [{ promises: Query[]; options?: Options }]) => {
    const scope = scopeOf(client, "connection");
    return scope?.isStrict ? nestIn(scope, call.promises, call.options, () => asUsual(call)) : asUsual(call);
  });
  wrap(client, "_transactionWithCallback", (asUsual, [call]: [{ callback(tx: PrismaScope): Promise<unknown>; options?: Options }], self: PrismaScope) => {
    const scope = scopeOf(client, "connection");
    if (!scope?.isStrict || !isApplications(transactionOf(self))) return asUsual(call);
    return nestIn(scope, (inner) => call.callback(lend(self, inner)), call.options, () => asUsual(call));
  });
  const prisma = given as { $queryRawUnsafe(sql: string): unknown; $transaction(work: unknown): unknown };
  return {
    clients: [client],
    connection: (tx) => transactionOf(tx as PrismaScope),
    probes: { statement: [() => prisma.$queryRawUnsafe("select 1")], connection: [() => prisma.$transaction([]), () => prisma.$transaction(async () => {})] },
  };
}

function route(scope: Scope, request: Request, text: string, send: (request: Request) => Promise<unknown>): Promise<unknown> {
  const { action, transaction } = request;
  const asUsual = () => send(request);
  const isInEvent = isIn(scope, transaction);
  // The guard already knows the queries of `tx`.
  if (isInEvent && !isApplications(transaction)) return asUsual();
  if (!scope.isStrict) {
    if (WRITES.test(action)) scope.note("beside");
    scope.noteStatement(text);
    return asUsual();
  }
  if (transaction && !isInEvent) return scope.refuse("a transaction that began before the handler", asUsual);
  const sendIn = (transaction: TransactionId | undefined) => send({ ...request, transaction });
  if (!hasSeveralWrites(request)) return scope.send(text, sendIn, asUsual);
  // By itself, Prisma makes these atomic.
  // In a transaction, an error that the handler catches would leave their first part.
  const results = nestIn(scope, [{ requestTransaction: sendIn }], undefined, async () => [await asUsual()]);
  return results.then((all) => (all as unknown[])[0]);
}

function isIn(scope: Scope, transaction: TransactionId | undefined): boolean {
  return transaction !== undefined && transaction.id === transactionOf(scope.transaction.guard.tx as PrismaScope)?.id;
}

/** Returns whether a client with this transaction is the application's own, or was made of it. */
function isApplications(transaction: TransactionId | undefined): boolean {
  return transaction === undefined || lent.has(transaction);
}

/**
 * Returns the `tx` for a callback: it has the extensions of `client`, and stays in the transaction
 * even if it leaves the handler's scope.
 */
function lend(client: PrismaScope, inner: PrismaScope): PrismaScope {
  const transaction = { ...transactionOf(inner) } as TransactionId;
  lent.add(transaction);
  return client._createItxClient?.(transaction) ?? client;
}

/** Runs a transaction of the application's client in a savepoint of the event's. */
function nestIn(scope: Scope, work: Work, options: Options | undefined, asUsual: () => unknown): Promise<unknown> {
  const { transaction } = scope;
  const level = options?.isolationLevel;
  return scope.whileOpen(async () => {
    // Code that counts on such a level would lose updates in silence.
    if (level && !level.startsWith("Read")) {
      throw transaction.guard.refuse(`a transaction in a handler is a savepoint, which cannot be ${level}; remove isolationLevel and rely on the handler's lock, or run it beside the event's transaction with outside(fn)`);
    }
    return nestInPrisma(transaction.guard.tx as PrismaScope, work, () => transaction.open(), transaction.guard);
  }, asUsual);
}

/**
 * Returns whether a request may become several writing statements: it creates many rows, or writes
 * a relation.
 */
function hasSeveralWrites({ action, args }: Request): boolean {
  if (!WRITES.test(action)) return false;
  const { data, create, update } = Object(args);
  const fields = [data, create, update].flatMap((part) => Object.values(part ?? {}));
  const isRelation = (value: unknown) => typeof value === "object" && !ArrayBuffer.isView(value) && Object.keys(value ?? {}).some((key) => WRITES_RELATION.test(key));
  return action.startsWith("createMany") || fields.some(isRelation);
}

/**
 * Returns the SQL of `$queryRaw` and its relatives, whose first argument is a text, a template or
 * an `Sql`.
 */
function rawText(values: unknown): string {
  const [first] = Array.isArray(values) ? values : [values];
  const { strings = first, sql } = Object(first);
  return Array.isArray(strings) ? strings.join("?") : String(sql ?? first);
}
