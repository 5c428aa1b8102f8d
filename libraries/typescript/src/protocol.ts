/** Verifies Sekali's request, and writes the parts of the answer. */

import { createHmac, timingSafeEqual } from "node:crypto";
import { type Head, parseJson } from "./event.js";

export const PROTOCOL = 1;
export const MAX_BODY_BYTES = 64 << 20;
const MAX_RESPONSE_BYTES = 64 << 10;
const TOLERANCE_SECONDS = 300;
/** A request with one of these has the next version, which older libraries refuse. */
const ACTIONS: readonly unknown[] = ["inspect", "only", "rollback", "import", "latest"];

/** The request is not one that Sekali has just sent to these handlers. */
export class Refused extends Error {}

/** A forward's answer to the provider. The body is in base64. */
export interface WrittenResponse {
  status: number;
  content_type: string;
  body: string;
}

/** Returns the request's head and the event's raw body. */
export function verify(secrets: readonly string[], destination: string | undefined, signature: string, body: Uint8Array, nowSeconds: number): [Head, Uint8Array] {
  const [, seconds, digest] = /^t=(\d{1,12}),v1=([0-9a-f]{64})$/.exec(signature) ?? [];
  if (!digest) throw new Refused('it has no Sekali-Signature; the destination needs kind = "app", or the forward format = "app"');
  const sign = (secret: string) => createHmac("sha256", secret).update(`sekali-app-v1\n${seconds}\n`).update(body).digest();
  if (!secrets.some((secret) => timingSafeEqual(sign(secret), Buffer.from(digest, "hex")))) {
    throw new Refused("the signature is wrong; Sekali and the application need the same secret, and no middleware may read the body first");
  }
  const ahead = nowSeconds - Number(seconds);
  if (Math.abs(ahead) > TOLERANCE_SECONDS) {
    const offset = `${Math.abs(ahead).toFixed(0)} s ${ahead < 0 ? "behind" : "ahead"}`;
    throw new Refused(`the signature has expired; the application's clock is ${offset}`);
  }
  const end = body.indexOf(0x0a);
  const head = parseJson(body.subarray(0, end)) as Head;
  const isKnown = head.action === undefined ? head.sekali === PROTOCOL : head.sekali === PROTOCOL + 1 && ACTIONS.includes(head.action);
  if (!isKnown) throw new Refused("it has a newer form; upgrade sekali-app");
  if (destination !== undefined && destination !== head.destination) {
    throw new Refused(`it is for the destination ${head.destination}, not for ${destination}`);
  }
  return [head, body.subarray(end + 1)];
}

/** Turns what a handler returned into the answer to the provider. */
export async function writeResponse(value: unknown): Promise<WrittenResponse> {
  const response = value instanceof Response ? value : typeof value === "string" || value instanceof Uint8Array ? new Response(value as string) : Response.json(value);
  const bytes = Buffer.from(await response.arrayBuffer());
  if (bytes.length > MAX_RESPONSE_BYTES) throw new Error("the response is longer than the 64 KiB that Sekali stores");
  const body = bytes.toString("base64");
  return { status: response.status, content_type: response.headers.get("content-type") ?? "text/plain", body };
}

/** Describes an error. Its place is the innermost line of the application's own code. */
export function writeError(thrown: unknown, handler: string | null): object {
  const error = thrown instanceof Error ? thrown : new Error(String(thrown));
  const own = error.stack?.split("\n").find((line) => /^\s+at .*:\d+:\d+\)?$/.test(line) && !/node_modules|node:/.test(line));
  const cause = error.cause instanceof Error ? `: ${error.cause.message}` : "";
  return {
    handler,
    type: error.name === "Error" ? error.constructor.name : error.name,
    // The way through UTF-8 replaces half of a surrogate pair.
    message: Buffer.from(`${error.message.trim().slice(0, 600)}${cause.slice(0, 400)}`).toString(),
    place: /([^/\\( ]*[/\\][^/\\]*:\d+):\d+\)?$/.exec(own ?? "")?.[1] ?? null,
  };
}
