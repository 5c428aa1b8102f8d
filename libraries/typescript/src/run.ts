/** Runs the handlers of one event. */

import { createHash, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type Begin, isConflict, type Transaction } from "./database.js";
import { type Event, type Head, Reject, readEvent, Wait } from "./event.js";
import { type WrittenResponse, writeResponse } from "./protocol.js";
import { advance, closeReceipt, openAndAdvance, openReceipt, readReceipt } from "./store.js";

const MAX_TRIES = 8;
export const DEFAULT_GROUP = "default";

export interface Registered<Tx> {
  kind: "each" | "latest" | "after";
  name: string;
  source: string;
  /** The types as they were written. */
  patterns: readonly string[];
  types: RegExp;
  run(event: Event, tx?: Tx, prepared?: unknown): unknown;
  prepare?(event: Event): unknown;
  group?: string;
  by?(event: Event): unknown;
}

/** What the handlers did with an event. The lists hold their names. */
export interface Outcome {
  ran: string[];
  late: string[];
  /** Handlers that were added after the event had been handled. */
  missed: string[];
  duplicate: boolean;
  response: WrittenResponse | null;
}

const nothing = (): Outcome => ({ ran: [], late: [], missed: [], duplicate: false, response: null });

export function digest(...parts: string[]): string {
  return createHash("sha256").update(parts.join("\n")).digest("hex");
}

/** A named group is shared by all sources and destinations. The default group is not. */
export function positionKey(head: Head, group: string, by: string | null): string {
  const owner = group === DEFAULT_GROUP ? [head.destination, head.source] : ["", ""];
  return digest(group, ...owner, ...(by === null ? ["entity", head.order.entity] : ["by", by]));
}

/** Returns whether an earlier handler has stored the key. A mark tells the keys that the library adds. */
async function wasForwarded<Tx extends object>(tx: Transaction<Tx>, table: string, onceKey: string): Promise<boolean> {
  const mark = digest("once", onceKey);
  const known = await tx.query(`select idempotency_key from ${table} where idempotency_key = ?`, [onceKey]);
  if (known.length > 0) return (await readReceipt(tx, mark)) === undefined;
  await tx.execute(`insert into ${table} (idempotency_key) values (?)`, [onceKey]);
  await openReceipt(tx, mark, "", "{}");
  return false;
}

export class Run<Tx extends object> {
  outcome = nothing();
  /** The handler that is to blame for an error. */
  running: string | null = null;
  hasReachedTables = false;
  private readonly event: Event;
  private readonly inside: Registered<Tx>[];
  private readonly keys = new Map<Registered<Tx>, string>();
  private readonly prepared = new Map<Registered<Tx>, unknown>();

  constructor(
    private readonly begin: Begin<Tx>,
    private readonly onceTable: string | undefined,
    private readonly handlers: Registered<Tx>[],
    private readonly head: Head,
    body: Uint8Array,
  ) {
    this.event = readEvent(head, body);
    this.inside = handlers.filter((handler) => handler.kind !== "after");
  }

  async finish(): Promise<Outcome> {
    const needsPreparing = this.inside.some((handler) => handler.prepare);
    const stored = needsPreparing ? await this.begin((tx) => readReceipt(tx, this.head.key)) : undefined;
    if (stored !== undefined) {
      this.outcome = this.repeat(stored);
    } else if (this.inside.length > 0) {
      for (const handler of this.inside) await this.blame(handler, () => this.prepare(handler));
      this.outcome = await this.commit();
    }
    await this.runAfter();
    return this.outcome;
  }

  private async prepare(handler: Registered<Tx>): Promise<void> {
    if (handler.kind === "latest") {
      const by = await handler.by?.(this.event);
      if (handler.by && (by === "" || !["string", "number", "bigint"].includes(typeof by))) throw new Error("`by` returned no key");
      if (!handler.by && this.head.entity === null) throw new Error("the event has no entity to be ordered by; pass `by`, or set the source's map.entity_id");
      this.keys.set(handler, positionKey(this.head, handler.group ?? DEFAULT_GROUP, handler.by ? String(by) : null));
    }
    this.prepared.set(handler, await handler.prepare?.(this.event));
  }

  private async commit(): Promise<Outcome> {
    for (let tries = 1; ; tries++) {
      try {
        return await this.begin((tx) => this.apply(tx));
      } catch (error) {
        if (tries === MAX_TRIES || !isConflict(error)) throw error;
      }
      this.running = null;
      await sleep(Math.random() * 5 * 2 ** tries);
    }
  }

  private async apply(tx: Transaction<Tx>): Promise<Outcome> {
    const [{ key, first_key, once_key, latest_only, wants_response }, token, outcome] = [this.head, randomUUID().replaceAll("-", ""), nothing()];
    // In sorted order, so that two events cannot wait for each other.
    const positions = [...new Set(this.keys.values())].sort();
    const late = new Set<string | undefined>();
    // The usual event saves a round trip.
    const isUsual = tx.dialect === "postgresql" && !first_key && !this.inside.some((handler) => handler.by);
    const first = isUsual ? positions.shift() : undefined;
    const { isNew, isNewest } = first ? await openAndAdvance(tx, key, first, token, this.head.order) : { isNew: await openReceipt(tx, key, token), isNewest: true };
    if (!isNew) return this.repeat((await readReceipt(tx, key)) ?? "");
    if (!isNewest) late.add(first);
    if (first_key && latest_only && (await readReceipt(tx, first_key)) === undefined) throw new Wait("its order has changed, but its handlers have not run yet");
    // A forced replay may be the event's first run.
    if (first_key && !latest_only) await openReceipt(tx, first_key, "", "{}");
    if (this.onceTable && once_key) outcome.duplicate = await wasForwarded(tx, this.onceTable, once_key);
    this.hasReachedTables = true;
    for (const position of positions) {
      if (!(await this.advance(tx, position, token))) late.add(position);
    }
    for (const handler of outcome.duplicate ? [] : this.inside) {
      if (late.has(this.keys.get(handler))) {
        outcome.late.push(handler.name);
        continue;
      }
      await this.blame(handler, async () => {
        const value = await handler.run(this.event, tx.forHandlers, this.prepared.get(handler));
        if (value instanceof Response && value.status >= (wants_response ? 500 : 400)) {
          throw new Error(`it returned the status ${value.status}; to fail, throw an error, Wait or Reject`);
        }
        if (wants_response && value !== undefined && value !== null) outcome.response = await writeResponse(value);
      });
      outcome.ran.push(handler.name);
    }
    await tx.guard.close();
    // In ASCII, so that the column's character set does not matter.
    const asAscii = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
    const stored = JSON.stringify({ ran: outcome.ran, late: outcome.late, response: outcome.response }).replace(/[^ -~]/g, asAscii);
    const problem = "the transaction ended before the commit, so nothing is stored. A handler may have caught a database error without a savepoint";
    if (await closeReceipt(tx, key, token, stored).catch((cause) => Promise.reject(new Error(problem, { cause })))) return outcome;
    if (tx.dialect === "mysql") throw new Error(problem);
    // Every retry would store those writes again.
    throw new Reject("a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint");
  }

  private async advance(tx: Transaction<Tx>, key: string, token: string): Promise<boolean> {
    const { order, version } = this.head;
    // A position remembers one entity. Times need not agree with versions, so each entity gets a position too.
    const isOwnKey = version !== null && this.inside.some((handler) => handler.by && this.keys.get(handler) === key);
    return (!isOwnKey || (await advance(tx, digest(key, order.entity), token, order))) && advance(tx, key, token, order);
  }

  private repeat(stored: string): Outcome {
    this.hasReachedTables = true;
    if (stored === "") {
      throw new Error(
        `an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. Undo that part, then delete the row ${this.head.key} from sekali_receipts`,
      );
    }
    const outcome: Outcome = { ...nothing(), ...JSON.parse(stored), duplicate: true };
    const known = [...outcome.ran, ...outcome.late];
    outcome.missed = this.inside.map((handler) => handler.name).filter((name) => known.length > 0 && !known.includes(name));
    return outcome;
  }

  /** Runs each that has no mark yet. One that fails does not hold up the others. */
  private async runAfter(): Promise<void> {
    const errors: [string, unknown][] = [];
    for (const { name, run } of this.handlers.filter((handler) => handler.kind === "after")) {
      const mark = digest(this.head.key, name);
      const isDone = (await this.begin((tx) => readReceipt(tx, mark))) !== undefined;
      this.hasReachedTables = true;
      if (!isDone) {
        try {
          await run(this.event);
        } catch (error) {
          errors.push([name, error]);
          continue;
        }
        await this.begin(async (tx) => {
          for (const key of [this.head.key, this.head.first_key]) if (key) await openReceipt(tx, digest(key, name), "", "{}");
        });
      }
      this.outcome.ran.push(name);
    }
    if (errors[0]) {
      this.running = errors[0][0];
      throw errors[0][1];
    }
  }

  private async blame(handler: Registered<Tx>, work: () => Promise<void>): Promise<void> {
    this.running = handler.name;
    await work();
    this.running = null;
  }
}
