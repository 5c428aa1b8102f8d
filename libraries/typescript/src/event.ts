/** What handlers get and throw. */

import { randomUUID } from "node:crypto";

const UTF8 = new TextDecoder();

/** Rolls back. Sekali sends the event again soon, without using up an attempt. */
export class Wait extends Error {
  override name = "Wait";
}

/** Rolls back, and makes the event a dead letter. */
export class Reject extends Error {
  override name = "Reject";
}

/** The payload of a handler that declares no type for it. */
// biome-ignore lint/suspicious/noExplicitAny: as for JSON.parse, only the caller knows the type
export type AnyPayload = any;

/**
 * An event whose signature Sekali has verified.
 * `Payload` is for the compiler, and is not checked when an event arrives.
 */
export interface Event<Payload = AnyPayload> {
  source: string;
  tenant: string;
  id: string;
  type: string;
  entityType: string | null;
  entity: string | null;
  version: number | bigint | null;
  time: Date | null;
  receivedAt: Date;
  attempt: number;
  /**
   * The seconds since a handler first threw `Wait` for this event, or 0.
   * Handlers always get a `number`.
   *
   * It is optional, because existing tests build events without it.
   * An optional `number` would make `event.waited < 600` a type error, so it is `any`.
   */
  // biome-ignore lint/suspicious/noExplicitAny: see above
  waited?: any;
  /** An idempotency key for other systems. It is the same on every retry. */
  key: string;
  headers: Record<string, string>;
  /**
   * The parsed JSON or form, or null.
   * If a `number` would change a value, an integer is a bigint and a decimal a string.
   */
  payload: Payload;
  /**
   * The payload as `JSON.parse` reads it, so that `JSON.stringify` can write it.
   * A long number may be rounded.
   */
  readonly json: Payload;
  body: Uint8Array;
  /**
   * Asks for `task(event, ...values)` after the commit, at least once.
   * The values must be plain JSON.
   */
  after<Values extends unknown[]>(task: Task<Values>, ...values: Values): void;
}

/** A function that `Handlers.task` has registered. Its `event.key` belongs to the one call. */
export type Task<Values extends unknown[] = never> = (event: Event, ...values: Values) => unknown;

/** The first line of Sekali's request. */
export interface Head extends Pick<Event, "source" | "tenant" | "id" | "type" | "entity" | "version" | "attempt" | "key" | "headers"> {
  sekali: number;
  action?: "inspect" | "only" | "rollback" | "import" | "latest";
  handler?: string;
  wants_handlers?: boolean;
  destination: string;
  first_key: string | null;
  once_key: string | null;
  latest_only: boolean;
  wants_response: boolean;
  entity_type: string | null;
  customer?: string;
  time: string | null;
  received_at: string;
  waited_ms?: number;
  order: { entity: string; position: string; time: string };
  document?: unknown;
}

export function readEvent(head: Head, body: Uint8Array, after: Event["after"]): Event {
  const { source, tenant, id, type, entity, version, attempt, key, headers } = head;
  let payload: unknown = head.document ?? null;
  try {
    payload ??= parseJson(body);
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
  }
  const [time, receivedAt] = [head.time === null ? null : new Date(head.time), new Date(head.received_at)];
  const waited = (head.waited_ms ?? 0) / 1000;
  const event = { source, tenant, id, type, entityType: head.entity_type, entity, version, time, receivedAt, attempt, waited, key, headers, payload, body };
  let json: unknown;
  const readJson = (): unknown => {
    json ??= payload === null ? null : JSON.parse(head.document ? JSON.stringify(head.document, withoutBigints) : UTF8.decode(body));
    return json;
  };
  // These are not enumerable, so that an event can still be cloned or queued.
  return Object.defineProperties(event, { json: { get: readJson }, after: { value: after } }) as Event;
}

function withoutBigints(_: string, value: unknown): unknown {
  return typeof value === "bigint" ? Number(value) : value;
}

/** Parses JSON without rounding a number. */
export function parseJson(bytes: Uint8Array): unknown {
  const text = UTF8.decode(bytes);
  const parsed = JSON.parse(text);
  // A double holds any 15 digits. A colon counts only after a quote, so a text such as "sha256:00…"
  // does not cause a second parse.
  if (!/(?:^|"\s*:|[,[])\s*-?(?:[\d.]{16}|[\d.]+[eE][+-]?\d{3})/.test(text)) return parsed;
  const mark = randomUUID();
  let isInString = false;
  const quoted = text.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    if (isInString || token === '"') return token;
    if (/^-?\d+$/.test(token)) return Number.isSafeInteger(Number(token)) ? token : `"${mark}${token}"`;
    return digits(token) === digits(String(Number(token))) ? token : `"${token}"`;
  });
  if (quoted === text) return parsed;
  return JSON.parse(quoted, (_, value) => (typeof value === "string" && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value));
}

/** Returns the significant digits of a number. */
function digits(number: string): string {
  return number.replace(/[eE].*|[-.]/g, "").replace(/^0+|0+$/g, "");
}
