/** Registers handlers, and answers Sekali's requests with them. */

import type { IncomingMessage, ServerResponse } from "node:http";
import { setImmediate } from "node:timers";
import { type Begin, type Database, savepoints, transactions } from "./database.js";
import { type Event, type Head, Reject, Wait } from "./event.js";
import { MAX_BODY_BYTES, PROTOCOL, Refused, verify, writeError } from "./protocol.js";
import { DEFAULT_GROUP, type Registered, Run } from "./run.js";
import { pruneSome, schema } from "./store.js";

export const KEEP_DAYS = 400;

export interface Settings<Tx extends object> {
  /** The secret of Sekali's destination, or several while it is being rotated. */
  secret: string | undefined | readonly (string | undefined)[];
  database: Database<Tx>;
  /** If set, requests for any other destination are refused. */
  destination?: string;
  /** A table in whose column `idempotency_key` an earlier handler stored the keys of a forward. */
  onceTable?: string;
}

/** Only writes through `tx` are in the event's transaction. */
export type Handler<Tx, Prepared = undefined> = (event: Event, tx: Tx, prepared: Prepared) => unknown;

export interface Options<Prepared> {
  /** The name that Sekali's console shows. By default it is the function's. */
  name?: string;
  /** Runs before the transaction. The handler gets its result. */
  prepare?: (event: Event) => Prepared | Promise<Prepared>;
}

export interface LatestOptions<Prepared> extends Options<Prepared> {
  /** Handlers that write the same thing share a group. */
  group?: string;
  /** Returns a key of your own, in place of the entity. Different entities are then compared by time. */
  by?: (event: Event) => string | number | bigint;
}

/** In a type, `*` matches any text. */
type Types = string | readonly string[];
type Rest<O, F> = [handler: F] | [options: O, handler: F];

export class Handlers<Tx extends object> {
  private readonly secrets: string[];
  private readonly begin: Begin<Tx>;
  private readonly handlers: Registered<Tx>[] = [];

  constructor(private readonly settings: Settings<Tx>) {
    this.secrets = [settings.secret].flat().map((secret) => secret ?? "");
    if (this.secrets.length === 0 || this.secrets.some((secret) => secret.trim() === "")) {
      throw new Error("the secret is empty; use the one of Sekali's destination, such as SEKALI_APP_SECRET");
    }
    this.begin = transactions(settings.database);
  }

  /** Runs the handler once for every event, late ones too. */
  each(source: string, types: Types, handler: Handler<Tx>): void;
  each<Prepared = undefined>(source: string, types: Types, options: Options<Prepared>, handler: Handler<Tx, Prepared>): void;
  each(source: string, types: Types, ...rest: Rest<Options<unknown>, Handler<Tx, never>>): void {
    this.add("each", source, types, rest);
  }

  /** Runs the handler unless its group has handled a newer event of the entity, or of the key from `by`. */
  latest(source: string, types: Types, handler: Handler<Tx>): void;
  latest<Prepared = undefined>(source: string, types: Types, options: LatestOptions<Prepared>, handler: Handler<Tx, Prepared>): void;
  latest(source: string, types: Types, ...rest: Rest<LatestOptions<unknown>, Handler<Tx, never>>): void {
    this.add("latest", source, types, rest);
  }

  /** Runs the handler after the commit, at least once. */
  after(source: string, types: Types, ...rest: Rest<{ name?: string }, (event: Event) => unknown>): void {
    this.add("after", source, types, rest);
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

  /** Handles a request, given its `Sekali-Signature`. Returns the status and the answer, which is to be sent as JSON. */
  async answer(signature: string, body: Uint8Array): Promise<[number, object]> {
    let verified: [Head, Uint8Array];
    try {
      verified = verify(this.secrets, this.settings.destination, signature, body, Date.now() / 1000);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      return [401, { sekali: PROTOCOL, result: "refused", error: { message: error.message } }];
    }
    const [{ key, id, source }, run] = [verified[0], this.start(...verified)];
    try {
      const ofSource = this.handlers.filter((handler) => handler.source === source);
      const sources = ofSource.length > 0 ? [] : [...new Set(this.handlers.map((handler) => handler.source))];
      const { ran, late, missed, duplicate, response } = await run.finish();
      const types = ran.length > 0 ? [] : ofSource.flatMap((handler) => handler.patterns);
      return [200, { sekali: PROTOCOL, key, result: "done", ran, late, missed, duplicate, response, sources, types }];
    } catch (error) {
      const failure = run.running || run.hasReachedTables ? "failed" : "unavailable";
      const result = error instanceof Wait ? "wait" : error instanceof Reject ? "reject" : failure;
      if (result === failure) console.error("could not handle the event %s of %s:", id, source, error);
      return [200, { sekali: PROTOCOL, key, result, ran: run.outcome.ran, error: writeError(error, run.running) }];
    }
  }

  /** Creates the library's tables if they are missing. */
  async migrate(): Promise<void> {
    for (const statement of schema(this.settings.database.dialect)) await this.begin((tx) => tx.execute(statement));
  }

  /** Deletes older receipts, and returns how many. Their events would run again if they came again. */
  async prune(days: number = KEEP_DAYS): Promise<number> {
    if (!(days >= 1)) throw new RangeError("receipts must be kept for at least one day");
    const before = Math.floor(Date.now() / 1000 - days * 86400);
    for (let total = 0; ; ) {
      const deleted = await this.begin((tx) => pruneSome(tx, before));
      if (deleted === 0) return total;
      total += deleted;
    }
  }

  /** @internal */
  start(head: Head, body: Uint8Array, outer?: Tx): Run<Tx> {
    const matches = ({ source, types, kind }: Registered<Tx>) => source === head.source && types.test(head.type) && (kind === "latest" || !head.latest_only);
    const matching = this.handlers.filter(matches).filter(({ name }, index, all) => all.findIndex((other) => other.name === name) === index);
    const begin = outer ? savepoints(this.settings.database, outer) : this.begin;
    return new Run(begin, this.settings.onceTable, matching, head, body);
  }

  private add(kind: Registered<Tx>["kind"], source: string, types: Types, rest: Rest<LatestOptions<unknown>, Handler<Tx, never>>): void {
    const [options, handler] = rest.length === 1 ? [{} as LatestOptions<unknown>, rest[0]] : rest;
    const patterns = [types].flat();
    const isFunction = typeof handler === "function" && !/Generator/.test(handler.constructor.name);
    if (!isFunction || patterns.length === 0 || [source, ...patterns].some((text) => typeof text !== "string")) {
      throw new TypeError(`write ${kind}(source, types, handler), or ${kind}(source, types, options, handler), with a function that returns`);
    }
    const run = handler as Registered<Tx>["run"];
    // A shorter name is a minifier's, and changes with every build.
    const name = options.name ?? (run.name.length > 2 ? run.name : `${kind} ${patterns.join(" ")}`);
    const escaped = patterns.map((type) => type.replace(/[\\^$.+?()[\]{}|]/g, "\\$&").replaceAll("*", ".*"));
    const added = { ...options, kind, name, source, patterns, types: new RegExp(`^(?:${escaped.join("|")})$`), run };
    // One function may be registered for further types.
    const isSame = (other: Registered<Tx>) => (["kind", "run", "prepare", "group", "by"] as const).every((part) => other[part] === added[part]);
    const others = this.handlers.filter((other) => other.source === source);
    for (const other of others) if (!isSame(other)) checkPair(other, added);
    this.handlers.push({ ...added, name: others.find(isSame)?.name ?? name });
  }
}

/** Refuses two handlers of a source that could be mistaken for each other, or whose order would be unclear. */
function checkPair<Tx>(one: Registered<Tx>, other: Registered<Tx>): void {
  if (one.name === other.name) throw new Error(`two handlers of ${one.source} are named "${one.name}"; give each its own \`name\``);
  if (one.kind !== "latest" || other.kind !== "latest") return;
  const both = `"${one.name}" and "${other.name}"`;
  if (!(one.group && other.group)) {
    throw new Error(`${both} need a group. Give them the same one if they write the same thing. A handler that has run without one keeps its order with group: "${DEFAULT_GROUP}"`);
  }
  if (one.group === other.group && !one.by !== !other.by) throw new Error(`${both} share a group, so both need a \`by\`, or neither`);
}

/** Reads a body, and stops at the size limit. */
async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of chunks) {
    size += chunk.length;
    if (size > MAX_BODY_BYTES) break;
    parts.push(chunk);
  }
  return Buffer.concat(parts);
}

/** Reads the body of a request of Node. A small one has arrived after one turn of the event loop, and needs no listeners. */
async function readBody(request: IncomingMessage): Promise<Uint8Array> {
  if (request.readableFlowing !== null) return collectEvents(request);
  await new Promise((resolve) => setImmediate(resolve));
  return (request.readableLength === Number(request.headers["content-length"]) && request.read()) || collectEvents(request);
}

/** Works like `collect` without an iterator, which is slow on Node's streams. A body that breaks off fails its verification. */
function collectEvents(request: IncomingMessage): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let size = 0;
  return new Promise((resolve) => {
    const end = () => resolve(Buffer.concat(parts.splice(0)));
    if (!request.readable) return end();
    request.on("end", end).on("close", end).on("error", end);
    request.on("data", (chunk: Uint8Array) => {
      size += chunk.length;
      if (size > MAX_BODY_BYTES) request.destroy();
      else parts.push(chunk);
    });
    request.resume();
  });
}
