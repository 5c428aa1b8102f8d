/** Decides what an event asks of each matching handler, before any transaction. */

import type { Event, Head } from "./event.js";
import { digest } from "./store.js";

export const DEFAULT_GROUP = "default";

export interface Registered<Tx> {
  kind: "each" | "latest" | "after";
  name: string;
  source: string;
  /** The types as they were written. */
  patterns: readonly string[];
  types: RegExp;
  run(event: Event, tx?: Tx, prepared?: unknown): unknown;
  when?(event: Event): unknown;
  lock?(event: Event): unknown;
  prepare?(event: Event): unknown;
  group?: string;
  by?(event: Event): unknown;
}

export interface Plan<Tx> {
  handler: Registered<Tx>;
  isSkipped?: boolean;
  /** The id of the position that orders a `latest` handler. */
  position?: string;
  /** The id of the handler's lock. */
  lock?: string;
  /**
   * What `when`, `by` or `lock` threw.
   * It does not matter if the handler has already run, perhaps deleting the row that they read.
   */
  failure?: { error: unknown };
  prepared?: unknown;
}

/** A named group is shared by all sources and destinations. The default group is not. */
export function positionKey(head: Head, group: string, by: string | null): string {
  const owner = group === DEFAULT_GROUP ? [head.destination, head.source] : ["", ""];
  return digest(group, ...owner, ...(by === null ? ["entity", head.order.entity] : ["by", by]));
}

export async function planFor<Tx>(handler: Registered<Tx>, head: Head, event: Event): Promise<Plan<Tx>> {
  const plan: Plan<Tx> = { handler };
  try {
    if (handler.when && !(await handler.when(event))) return { handler, isSkipped: true };
    if (handler.kind === "latest") {
      if (!handler.by && head.entity === null) throw new Error("the event has no entity to be ordered by; pass `by`, or set the source's map.entity_id");
      const by = handler.by ? asKey(await handler.by(event), "`by` returned no key") : null;
      plan.position = positionKey(head, handler.group ?? DEFAULT_GROUP, by);
    }
    const lock = await handler.lock?.(event);
    if (lock !== undefined && lock !== null) plan.lock = digest("lock", asKey(lock, "`lock` must return a text, a number, or null for no lock"));
  } catch (error) {
    plan.failure = { error };
  }
  return plan;
}

/**
 * Returns the id of the lock of the event's customer or entity, if a handler has no `lock` and no
 * other takes that one.
 */
export function defaultLock<Tx>(plans: Plan<Tx>[], head: Head): string | undefined {
  const key = head.customer || head.entity;
  if (!key || plans.every(({ handler }) => handler.lock)) return undefined;
  const id = digest("lock", key);
  return plans.some((plan) => plan.lock === id) ? undefined : id;
}

function asKey(value: unknown, problem: string): string {
  if (value === "" || !["string", "number", "bigint"].includes(typeof value)) throw new Error(problem);
  return String(value);
}

/**
 * Returns the ids that some plans have, in the one order in which all events take them.
 * So two events cannot wait for each other.
 */
export function sortedIds<Tx>(plans: Plan<Tx>[], part: "lock" | "position"): string[] {
  return [...new Set(plans.flatMap((plan) => plan[part] ?? []))].sort();
}
