/** Registers handlers, and answers Sekali's requests with them. */

import type { IncomingMessage, ServerResponse } from "node:http";
import { type Begin, savepoints, transactions } from "./begin.js";
import { collect, readBody } from "./body.js";
import { finishCall, type PendingCall, readCalls } from "./calls.js";
import { readChanges, STATE_TYPE } from "./changes.js";
import { type Database, isContention, type Strict } from "./database.js";
import { type AnyPayload, type Event, type Head, Reject, type Task, Wait } from "./event.js";
import { DEFAULT_GROUP, type Registered } from "./plan.js";
import { PROTOCOL, Refused, verify, writeError } from "./protocol.js";
import { DEFAULT_REFRESH_MS, fetchState, messageOf, RefreshError, type RefreshOptions, routeOf } from "./refresh.js";
import { type Failure, Run } from "./run.js";
import { findHookProblem, isInHandler } from "./scope.js";
import { deleteEmptyLocks, pruneSome, readEmptyLocks, schema } from "./store.js";

export const KEEP_DAYS = 400;
/**
 * How long an answer waits for `onError`. A serverless function may be frozen once it has answered,
 * but a hook that hangs must not cause a timeout.
 */
const ON_ERROR_MS = 2000;

/** What `onError` gets beside the error. */
export interface ErrorContext {
  event: Event;
  /**
   * The name of the handler or task that failed.
   * It is null if none is to blame, as when the database is down.
   */
  handler: string | null;
}

export interface Settings<Tx extends object> {
  /** The secret of Sekali's destination, or several while it is being rotated. */
  secret: string | undefined | readonly (string | undefined)[];
  database: Database<Tx>;
  /** The address of Sekali's public listener, which only `refresh` needs. */
  url?: string | undefined;
  /**
   * By default, statements through the application's own client go into the event's transaction
   * while a handler runs, if the library can hook that client. With `true`, handlers refuse to run
   * if it cannot. With `false`, only `tx` is in the transaction.
   */
  strict?: boolean;
  /**
   * How many of the pool's connections events may hold at once. By default that is half of them.
   */
  connections?: number;
  /** If set, requests for any other destination are refused. */
  destination?: string;
  /** A table in whose column `idempotency_key` an earlier handler stored the keys of a forward. */
  onceTable?: string;
  /**
   * Gets each error that fails or rejects an event, in place of `console.error`.
   * It does not get `Wait`.
   *
   * It runs after the transaction has ended, and cannot change the answer.
   * The answer waits up to 2 s for its promise.
   */
  onError?: (error: unknown, context: ErrorContext) => unknown;
}

/** `tx` is the event's transaction. */
export type Handler<Tx, Prepared = undefined, Payload = AnyPayload> = (event: Event<Payload>, tx: Tx, prepared: Prepared) => unknown;

type Key = string | number | bigint;

export interface AfterOptions<Payload = AnyPayload> {
  /** The name that Sekali's console shows. By default it is the function's. */
  name?: string;
  /**
   * If this returns false, the handler skips the event.
   * Unlike an early `return`, that leaves the order of `latest` as it is.
   */
  when?: (event: Event<Payload>) => boolean | Promise<boolean>;
}

export interface Options<Prepared, Payload = AnyPayload> extends AfterOptions<Payload> {
  /**
   * Events with one key run one after another, across handlers and sources.
   * A result of null or undefined takes no lock.
   * Without this option, the key is the event's customer, or else its entity.
   */
  lock?: (event: Event<Payload>) => Key | null | undefined | Promise<Key | null | undefined>;
  /**
   * Runs before the transaction. The handler gets its result.
   * It runs again if another event commits under the handler's `lock` meanwhile.
   */
  prepare?: (event: Event<Payload>) => Prepared | Promise<Prepared>;
}

export interface LatestOptions<Prepared, Payload = AnyPayload> extends Options<Prepared, Payload> {
  /** Handlers that write the same thing share a group. */
  group?: string;
  /**
   * Returns a key of your own, in place of the entity.
   * Different entities are then compared by time.
   */
  by?: (event: Event<Payload>) => Key;
}

/** In a type, `*` matches any text. */
type Types = string | readonly string[];
type Rest<O, F> = [handler: F] | [options: O, handler: F];

/**
 * Keeps the compiler from inferring a type argument, as `NoInfer` does since TypeScript 5.4.
 *
 * The type of one function's `event` must not spread to the others. Say a handler takes
 * `Event<Invoice>`, and its `lock` has no annotation and returns `event.payload.customer`. That
 * compiles while the payload is `any`, but not if `Invoice` says that `customer` may be an object.
 */
type Declared<T> = [T][T extends unknown ? 0 : never];

export class Handlers<Tx extends object> {
  private readonly secrets: string[];
  private readonly begin: Begin<Tx> = (work) => transactions(this.settings.database, this.strict, this.settings.connections)(work);
  private readonly handlers: Registered<Tx>[] = [];
  private readonly tasks = new Map<string, Task>();
  /** The setting. If that is missing, this becomes false once the hook turns out not to work. */
  private strict: Strict;
  /** Whether the hook has been tested, or is not needed. */
  private isChecked: boolean;

  constructor(private readonly settings: Settings<Tx>) {
    this.secrets = [settings.secret].flat().map((secret) => secret ?? "");
    if (this.secrets.length === 0 || this.secrets.some((secret) => secret.trim() === "")) {
      throw new Error("the secret is empty; use the one of Sekali's destination, such as SEKALI_APP_SECRET");
    }
    const { connections, strict } = settings;
    if (connections !== undefined && !(Number.isInteger(connections) && connections > 0)) throw new RangeError("`connections` must be a whole number above 0");
    this.strict = strict;
    this.isChecked = strict === false;
  }

  /** Runs the handler once for every event, late ones too. */
  each(source: string, types: Types, handler: Handler<Tx>): void;
  /**
   * `Prepared` is the result of `prepare`.
   * `Payload`, if given, is the payload's type in the handler and all of its options.
   */
  each<Prepared = undefined, Payload = AnyPayload>(source: string, types: Types, options: Options<Prepared, Declared<Payload>>, handler: Handler<Tx, Prepared, Declared<Payload>>): void;
  each(source: string, types: Types, ...rest: Rest<Options<unknown>, Handler<Tx, never>>): void {
    this.add("each", source, types, rest);
  }

  /**
   * Runs the handler unless its group has handled a newer event of the entity, or of the key from
   * `by`.
   */
  latest(source: string, types: Types, handler: Handler<Tx>): void;
  /**
   * `Prepared` is the result of `prepare`.
   * `Payload`, if given, is the payload's type in the handler and all of its options.
   */
  latest<Prepared = undefined, Payload = AnyPayload>(source: string, types: Types, options: LatestOptions<Prepared, Declared<Payload>>, handler: Handler<Tx, Prepared, Declared<Payload>>): void;
  latest(source: string, types: Types, ...rest: Rest<LatestOptions<unknown>, Handler<Tx, never>>): void {
    this.add("latest", source, types, rest);
  }

  /** Runs the handler after the commit, at least once. */
  after(source: string, types: Types, ...rest: Rest<AfterOptions, (event: Event) => unknown>): void {
    this.add("after", source, types, rest);
  }

  /**
   * Registers a function that handlers can pass to `event.after`, and returns it.
   * Pending calls are stored under its name.
   */
  task<Values extends unknown[]>(name: string, task: Task<Values>): Task<Values> {
    if (typeof name !== "string" || name === "" || !isPlainFunction(task)) throw new TypeError("write task(name, fn), with a function that returns");
    if (this.tasks.has(name)) throw new Error(`two tasks are named "${name}"`);
    this.tasks.set(name, task as Task);
    return task;
  }

  /** The route for the standard `Request`, as in Next.js: `export const POST = webhooks.fetch`. */
  readonly fetch = async (request: Request): Promise<Response> => {
    const body = await collect((request.body ?? []) as AsyncIterable<Uint8Array>);
    const [status, answer] = await this.answer(request.headers.get("sekali-signature") ?? "", body);
    return Response.json(answer, { status });
  };

  /** The route for Express or `node:http`: `app.post("/sekali", webhooks.express)`. */
  readonly express = async (request: IncomingMessage & { body?: unknown }, response: ServerResponse): Promise<void> => {
    const body = request.body instanceof Uint8Array ? request.body : await readBody(request);
    const [status, answer] = await this.answer(String(request.headers["sekali-signature"]), body);
    const text = JSON.stringify(answer);
    response.writeHead(status, { "content-type": "application/json", "content-length": Buffer.byteLength(text) }).end(text);
  };

  /**
   * Handles a request, given its `Sekali-Signature`.
   * Returns the status and the answer, which is to be sent as JSON.
   */
  async answer(signature: string, body: Uint8Array): Promise<[number, object]> {
    let verified: [Head, Uint8Array];
    try {
      verified = verify(this.secrets, this.settings.destination, signature, body, Date.now() / 1000);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      return [401, { sekali: PROTOCOL, result: "refused", error: { message: error.message } }];
    }
    const [head] = verified;
    const run = this.start(...verified);
    const result = await this.resultOf(run, head);
    const list = () => this.handlers.map(({ name, kind, source, patterns }) => ({ name, kind, source, types: patterns }));
    const report = head.wants_handlers && { handlers: list(), strict: this.strict ?? true };
    return [200, { sekali: PROTOCOL, key: head.key, ...result, beside: [...run.notes.beside], outside: [...run.notes.outside], ...report }];
  }

  /**
   * Runs the handlers of `sekali.customer` now, with the customer's present state, and returns
   * their changes. Every failure is a `RefreshError`.
   *
   * Commit first. The handlers have their own transaction, which would wait for the caller's.
   */
  async refresh(source: string, customer: string, { tenant, timeoutMs = DEFAULT_REFRESH_MS }: RefreshOptions = {}): Promise<string[]> {
    const { url, destination } = this.settings;
    const question = { source, customer, timeout_ms: Math.ceil(timeoutMs), tenant: tenant || undefined, destination };
    let run: Run<Tx> | undefined;
    try {
      const route = routeOf(url, question);
      if (this.matching(source, STATE_TYPE).length === 0) throw new Error(`this source has no handler for ${STATE_TYPE}`);
      if (isInHandler()) throw new Error("it was called in a handler, whose transaction it could wait for; call it in a task");

      run = this.start(...(await fetchState(route, this.secrets, question)));
      return readChanges((await run.finish()).response) ?? [];
    } catch (cause) {
      const problem = run ? `${run.running ?? "the transaction"} threw ${cause}. Sekali sends the state again` : messageOf(cause);
      throw new RefreshError(`could not refresh ${customer} of ${source}: ${problem}`, { cause });
    }
  }

  /** Creates the library's tables if they are missing. */
  async migrate(): Promise<void> {
    for (const statement of schema(this.settings.database.dialect)) await this.begin((tx) => tx.execute(statement));
  }

  /**
   * Deletes older receipts, and returns how many. Their events would run again if they came again.
   */
  async prune(days: number = KEEP_DAYS): Promise<number> {
    if (!(days >= 1)) throw new RangeError("receipts must be kept for at least one day");
    await this.pruneLocks();

    const before = Math.floor(Date.now() / 1000 - days * 86400);
    for (let total = 0; ; ) {
      const deleted = await this.begin((tx) => pruneSome(tx, before));
      if (deleted === 0) return total;
      total += deleted;
    }
  }

  /**
   * Lists the calls of tasks that have not run yet, oldest first.
   * Each runs when its event is sent again.
   */
  async pendingCalls(): Promise<PendingCall[]> {
    const calls = await this.begin((tx) => readCalls(tx));
    return calls.map(({ id, task, source, event, createdAt }) => ({ id, task, source, event, createdAt }));
  }

  /** Gives up one pending call, or all of a task, and returns how many. */
  async dropCalls(idOrTask: string): Promise<number> {
    let dropped = 0;
    for (const { id, task } of await this.pendingCalls()) {
      if (idOrTask === id || idOrTask === task) dropped += await this.begin((tx) => finishCall(tx, id));
    }
    return dropped;
  }

  /** @internal */
  start(head: Head, body: Uint8Array, outer?: Tx): Run<Tx> {
    const isAsked = ({ kind, name }: Registered<Tx>) => (kind === "latest" || !head.latest_only) && (head.action !== "only" || name === head.handler);
    const { database, onceTable } = this.settings;
    const begin: Begin<Tx> = outer ? (work) => savepoints(database, this.strict, outer)(work) : this.begin;
    return new Run({ begin, check: () => this.check(), onceTable, tasks: this.tasks }, this.matching(head.source, head.type).filter(isAsked), head, body);
  }

  /** Returns the handlers of a source and type. A function that matches twice is listed once. */
  private matching(source: string, type: string): Registered<Tx>[] {
    const all = this.handlers.filter((handler) => handler.source === source && handler.types.test(type));
    return all.filter(({ name }, index) => all.findIndex((other) => other.name === name) === index);
  }

  private async pruneLocks(afterId = ""): Promise<void> {
    const ids = await this.begin((tx) => readEmptyLocks(tx, afterId));
    if (ids.length === 0) return;
    await this.begin((tx) => deleteEmptyLocks(tx, ids)).catch((error) => {
      // Locks that are in use are left to the next run.
      if (!isContention(error)) throw error;
    });
    await this.pruneLocks(ids.at(-1));
  }

  private async check(): Promise<void> {
    if (this.isChecked) return;
    const problem = await findHookProblem(this.settings.database.hook);
    if (problem && this.strict) throw new Error(`\`strict\` cannot work, because ${problem}; upgrade sekali-app, or remove \`strict\` and write only through tx`);
    if (problem) {
      console.warn(`sekali-app: ${problem}. Write only through tx in handlers, because a retry repeats any other write`);
      this.strict = false;
    }
    this.isChecked = true;
  }

  /** Finishes a run, and returns the part of the answer that says how it went. */
  private async resultOf(run: Run<Tx>, { source, type, action }: Head): Promise<object> {
    try {
      const outcome = await run.finish();
      const ofSource = this.handlers.filter((handler) => handler.source === source);
      const sources = ofSource.length > 0 ? [] : [...new Set(this.handlers.map((handler) => handler.source))];
      const types = outcome.ran.length > 0 ? [] : ofSource.flatMap((handler) => handler.patterns);
      const pending = action === "inspect" || action === "only" ? run.pending.map((call) => call.task) : undefined;
      const withheld = action === "latest" ? this.matching(source, type).filter(({ kind }) => kind !== "latest").map(({ name }) => name) : [];
      return { result: "done", ...outcome, sources, types, pending, ...(withheld.length > 0 && { withheld }) };
    } catch (error) {
      const failure = run.running || run.isOwnFault ? "failed" : "unavailable";
      const result = error instanceof Wait ? "wait" : error instanceof Reject ? "reject" : failure;
      const answer = { result, ran: run.outcome.ran, tasks: run.outcome.tasks, error: writeError(error, run.running) };

      const { onError } = this.settings;
      if (onError) {
        await reportFailures(onError, run.event, [{ error, handler: run.running }, ...run.laterFailures]);
      } else if (result === failure) {
        logError(run.event, error);
      }
      return answer;
    }
  }

  private add(kind: Registered<Tx>["kind"], source: string, types: Types, rest: Rest<LatestOptions<unknown>, Handler<Tx, never>>): void {
    const [options, handler] = rest.length === 1 ? [{} as LatestOptions<unknown>, rest[0]] : rest;
    const patterns = [types].flat();
    if (!isPlainFunction(handler) || patterns.length === 0 || [source, ...patterns].some((text) => typeof text !== "string")) {
      throw new TypeError(`write ${kind}(source, types, handler), or ${kind}(source, types, options, handler), with a function that returns`);
    }
    if (kind === "after" && options.lock) throw new TypeError("an after handler runs without a transaction, so it cannot hold a `lock`");
    const run = handler as Registered<Tx>["run"];
    // A shorter name is a minifier's, and changes with every build.
    const name = options.name ?? (run.name.length > 2 ? run.name : `${kind} ${patterns.join(" ")}`);
    const escaped = patterns.map((type) => type.replace(/[\\^$.+?()[\]{}|]/g, "\\$&").replaceAll("*", ".*"));
    const added = { ...options, kind, name, source, patterns, types: new RegExp(`^(?:${escaped.join("|")})$`), run };
    // One function may be registered for further types.
    const isSame = (other: Registered<Tx>) => (["kind", "run", "when", "lock", "prepare", "group", "by"] as const).every((part) => other[part] === added[part]);
    const others = this.handlers.filter((other) => other.source === source);
    for (const other of others) if (!isSame(other)) checkPair(other, added);
    this.handlers.push({ ...added, name: others.find(isSame)?.name ?? name });
  }
}

function logError({ id, source }: Event, error: unknown): void {
  console.error("could not handle the event %s of %s:", id, source, error);
}

/** Passes each failure but `Wait` to the application's hook. Never throws. */
async function reportFailures(onError: NonNullable<Settings<object>["onError"]>, event: Event, failures: Failure[]): Promise<void> {
  const report = async ({ error, handler }: Failure): Promise<void> => {
    try {
      await onError(error, { event, handler });
    } catch (hookError) {
      // The hook may not have recorded the first error.
      logError(event, error);
      console.error("onError failed:", hookError);
    }
  };
  const reports = failures.filter(({ error }) => !(error instanceof Wait)).map(report);

  const limit = Promise.withResolvers<void>();
  const timer = setTimeout(limit.resolve, ON_ERROR_MS);
  await Promise.race([Promise.all(reports), limit.promise]);
  clearTimeout(timer);
}

function isPlainFunction(value: unknown): boolean {
  return typeof value === "function" && !/Generator/.test(value.constructor.name);
}

/**
 * Refuses two handlers of a source that could be mistaken for each other, or whose order would be
 * unclear.
 */
function checkPair<Tx>(one: Registered<Tx>, other: Registered<Tx>): void {
  if (one.name === other.name) throw new Error(`two handlers of ${one.source} are named "${one.name}"; give each its own \`name\``);
  if (one.kind !== "latest" || other.kind !== "latest") return;
  const both = `"${one.name}" and "${other.name}"`;
  if (!(one.group && other.group)) {
    throw new Error(`${both} need a group. Give them the same one if they write the same thing. A handler that has run without one keeps its order with group: "${DEFAULT_GROUP}"`);
  }
  if (one.group === other.group && !one.by !== !other.by) throw new Error(`${both} share a group, so both need a \`by\`, or neither`);
}
