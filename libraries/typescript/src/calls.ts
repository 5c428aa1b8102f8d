/**
 * The calls of tasks. Each is a row of `sekali_receipts`, which loses its arguments when it has
 * run.
 */

import { asciiJson, digest, openReceipt, PENDING, type Tx } from "./store.js";

const ID_DIGITS = 23;

/** A call of a task that has not run yet. */
export interface PendingCall {
  id: string;
  task: string;
  source: string;
  /** The event's id. */
  event: string;
  createdAt: Date;
}

/** What a call's row holds. `number` orders the calls of one event. */
export interface Stored extends Pick<PendingCall, "task" | "source" | "event"> {
  arguments: unknown[];
  number: number;
}

export type Call = PendingCall & Stored;

/**
 * Only digits follow the event's prefix, so that its calls are one range of ids in every collation.
 */
function idOf(base: string, digits: string): string {
  return `${base.slice(0, 40)}t${digits}`;
}

/**
 * Returns the id of a handler's `count`-th call of a task.
 * A resend for `latest` arrives at the same one.
 */
export function callId(base: string, handler: string, task: string, count: number): string {
  const hex = digest(handler, task, String(count)).slice(0, ID_DIGITS);
  return idOf(base, hex.replace(/[a-f]/g, (letter) => String(Number.parseInt(letter, 16) - 10)));
}

/** Writes a call as JSON. Throws if the task would not get the same values back. */
export function writeCall(call: Stored): string {
  const values = [...call.arguments];
  // JSON would turn them into nulls, for which a parameter's default does not apply.
  while (values.length > 0 && values.at(-1) === undefined) values.pop();
  JSON.stringify(values, function expectPlain(this: Record<string, unknown>, name, written) {
    const value = this[name];
    const isData = Array.isArray(value) || (typeof value === "object" && (value === null || [Object.prototype, null].includes(Object.getPrototypeOf(value))));
    const isLeftOut = value === undefined && !Array.isArray(this);
    if (isData || isLeftOut || ["string", "boolean"].includes(typeof value) || Number.isFinite(value)) return written;
    const what = typeof value === "number" || value === undefined ? value : `a ${Object(value).constructor?.name}`;
    throw new TypeError(`the arguments of ${call.task} are stored as JSON, which cannot hold ${what}; pass an id, a string or null`);
  });
  return asciiJson({ ...call, arguments: values });
}

/** Inserts a call, unless an earlier request has made it. */
export function insertCall(tx: Tx, id: string, written: string): Promise<unknown> {
  return openReceipt(tx, id, PENDING, written);
}

/** Returns the pending calls of one event in their order, or without `base` those of all events. */
export async function readCalls(tx: Tx, base?: string): Promise<Call[]> {
  const range = base === undefined ? [] : ["0", "9"].map((digit) => idOf(base, digit.repeat(ID_DIGITS)));
  const sql = `select id, created_at, outcome from sekali_receipts where token = '${PENDING}'${base === undefined ? "" : " and id between ? and ?"}`;
  const rows = (await tx.query(sql, range)) as { id: string; created_at: unknown; outcome: string }[];
  const calls = rows.map(({ id, created_at, outcome }): Call => ({ ...JSON.parse(outcome), id, createdAt: new Date(Number(created_at) * 1000) }));
  return calls.sort((one, other) => one.createdAt.getTime() - other.createdAt.getTime() || one.number - other.number);
}

/**
 * Forgets a call's arguments, and returns 1 if it was pending.
 * The row stays, so that the call is not made again.
 */
export function finishCall(tx: Tx, id: string): Promise<number> {
  return tx.execute(`update sekali_receipts set token = '', outcome = '{}' where id = ? and token = '${PENDING}'`, [id]);
}
