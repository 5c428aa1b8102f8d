/** Delivers an event to the handlers without a server. */

import { randomUUID } from "node:crypto";
import { readChanges, STATE_TYPE } from "./changes.js";
import type { Head } from "./event.js";
import type { Handlers } from "./handlers.js";
import type { Outcome } from "./run.js";
import { digest } from "./store.js";

export interface DeliverOptions<Tx> {
  /** By default, the same type and payload have the same id. Each state has a new one. */
  id?: string;
  /** By default, all events are about one entity. A `sekali.customer` is about its customer. */
  entity?: string;
  /** By default, each event is newer than the one before. */
  time?: Date;
  version?: number;
  tenant?: string;
  /** The seconds that handlers get as `event.waited`. By default it is 0. */
  waited?: number;
  /** Whether a handler's return value becomes the outcome's `response`. */
  forward?: boolean;
  /** A transaction of the test. The handlers run in a savepoint of it. */
  transaction?: Tx;
}

/** Runs the handlers as for a request from Sekali, and throws what they throw. */
export async function deliver<Tx extends object>(handlers: Handlers<Tx>, source: string, type: string, payload: unknown, options: DeliverOptions<Tx> = {}): Promise<Outcome> {
  const body = Buffer.from(payload instanceof Uint8Array ? payload : JSON.stringify(payload));
  const isState = type === STATE_TYPE;
  const defaults = isState ? { id: `state_${randomUUID()}`, entity: String(JSON.parse(body.toString()).customer.id) } : { id: digest(type, body.toString("hex")).slice(0, 24), entity: "entity" };
  const { id = defaults.id, entity = defaults.entity, tenant = "", version = null } = options;
  const [now, time] = [new Date().toISOString(), (options.time ?? new Date()).toISOString()];
  const head: Head = {
    sekali: 1,
    destination: "test",
    key: digest(source, tenant, id, "", "test"),
    first_key: null,
    once_key: digest(source, tenant, id),
    latest_only: false,
    wants_response: options.forward ?? false,
    source,
    tenant,
    id,
    type,
    entity_type: "",
    entity,
    version,
    time,
    received_at: now,
    attempt: 1,
    waited_ms: Math.round((options.waited ?? 0) * 1000),
    headers: {},
    order: { entity: digest(source, tenant, entity), position: String(version ?? 0).padStart(19, "0") + time, time: time + entity },
  };
  const outcome = await handlers.start(head, body, options.transaction).finish();
  if (isState) outcome.changes = readChanges(outcome.response);
  // A receipt from an earlier test must not look like a run.
  return outcome.duplicate ? { ...outcome, ran: [], late: [] } : outcome;
}
