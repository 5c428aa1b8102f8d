/** What a handler of a customer's state says that it has changed. */

import type { Head } from "./event.js";
import type { WrittenResponse } from "./protocol.js";

export const STATE_TYPE = "sekali.customer";
const MAX_CHANGES = 50;
/** JSON needs at most six bytes for a character, so the longest list fits into a response. */
const MAX_CHANGE_LENGTH = 200;

/** Returns whether the event is a customer's state. A forward's type is chosen by the provider. */
export function isState({ type, destination }: Head): boolean {
  return type === STATE_TYPE && destination !== "forward";
}

/** Any other value may be returned by accident, and may be a record that Sekali must not get. */
export function isChanges(value: unknown): value is string[] {
  return Array.isArray(value) && Array.from(value).every((change) => typeof change === "string");
}

/** Returns the answer's `response`. A long list is cut, so that it cannot fail the event. */
export function writeChanges(all: readonly string[]): WrittenResponse {
  const changes = all.length > MAX_CHANGES ? [...all.slice(0, MAX_CHANGES - 1), `and ${all.length - MAX_CHANGES + 1} more`] : all;
  const text = JSON.stringify(changes.map((change) => Iterator.from(change.toWellFormed()).take(MAX_CHANGE_LENGTH).toArray().join("")));
  return { status: 200, content_type: "application/json", body: Buffer.from(text).toString("base64") };
}

export function readChanges(response: WrittenResponse | null): string[] | undefined {
  return response ? JSON.parse(Buffer.from(response.body, "base64").toString()) : undefined;
}
