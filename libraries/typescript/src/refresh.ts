/** Asks Sekali for a customer's state, and verifies the answer. It runs no handler. */

import { createHmac } from "node:crypto";
import { collect } from "./body.js";
import { isState } from "./changes.js";
import type { Head } from "./event.js";
import { verify } from "./protocol.js";

export const DEFAULT_REFRESH_MS = 10_000;
const MAX_REFRESH_MS = 60_000;
const NO_ROUTE = "`url` must be the public address of a Sekali that has `fetch_customers`, so check it, or upgrade Sekali";

/**
 * `refresh` has not brought the customer up to date.
 * Sekali does that later, after the customer's webhooks.
 */
export class RefreshError extends Error {
  override name = "RefreshError";
}

export interface RefreshOptions {
  /** The customer's tenant, if the source has tenants. */
  tenant?: string;
  /** How long to wait for Sekali. The default is 10 s, and the limit 60 s. */
  timeoutMs?: number;
}

/** The body of the request to Sekali. */
export interface Question {
  source: string;
  customer: string;
  timeout_ms: number;
  tenant: string | undefined;
  destination: string | undefined;
}

interface Reply {
  status: number;
  signature: string;
  body: Uint8Array;
}

export function sign(secret: string, body: string, nowSeconds: number): string {
  return `t=${nowSeconds},v1=${createHmac("sha256", secret).update(`sekali-refresh-v1\n${nowSeconds}\n${body}`).digest("hex")}`;
}

/** Returns the address of a source's route. Throws if the question cannot be asked. */
export function routeOf(url: string | undefined, { source, customer, timeout_ms }: Question): URL {
  if (!url) throw new Error("`url` is not set; pass Sekali's address to the handlers, such as SEKALI_URL");
  const route = URL.parse(`${url.replace(/\/+$/, "")}/refresh/${encodeURIComponent(source)}`);
  if (!route || !["http:", "https:"].includes(route.protocol)) throw new Error("`url` must begin with http:// or https://, and name a host");
  if (typeof customer !== "string" || customer === "") throw new Error("the customer must be the provider's id, as a string");
  if (!(timeout_ms > 0 && timeout_ms <= MAX_REFRESH_MS)) throw new Error(`timeoutMs must be above 0 and at most ${MAX_REFRESH_MS}`);
  // An error of `fetch` would quote them.
  route.username = route.password = "";
  return route;
}

/** Returns the head and the body of the customer's state. */
export async function fetchState(route: URL, secrets: readonly string[], question: Question): Promise<[Head, Uint8Array]> {
  const reply = await ask(route, secrets, question);
  if (reply.status !== 200) throw new Error(problemOf(reply));

  let verified: [Head, Uint8Array];
  try {
    verified = verify(secrets, question.destination, reply.signature, reply.body, Date.now() / 1000);
  } catch (refusal) {
    throw new Error(`the answer is refused, because ${reply.signature ? messageOf(refusal) : `it is not signed; ${NO_ROUTE}`}`);
  }

  const [head] = verified;
  const isSameCustomer = head.source === question.source && head.customer === question.customer;
  const isSameTenant = !question.tenant || head.tenant === question.tenant;
  if (!isState(head) || head.action || !isSameCustomer || !isSameTenant) throw new Error("the answer is not the state of this customer");
  return verified;
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

async function ask(route: URL, secrets: readonly string[], question: Question): Promise<Reply> {
  const signal = AbortSignal.timeout(question.timeout_ms);
  const body = JSON.stringify(question);
  const post = async ([secret = "", ...others]: readonly string[]): Promise<Reply> => {
    const headers = { "content-type": "application/json", "sekali-signature": sign(secret, body, Math.floor(Date.now() / 1000)) };
    const answer = await fetch(route, { method: "POST", headers, body, signal, redirect: "manual", cache: "no-store" });
    const bytes = await collect((answer.body ?? []) as AsyncIterable<Uint8Array>);
    // During a rotation, Sekali has only one of the secrets.
    if (answer.status === 401 && others.length > 0) return post(others);
    return { status: answer.status, signature: answer.headers.get("sekali-signature") ?? "", body: bytes };
  };

  try {
    return await post(secrets);
  } catch (cause) {
    if (signal.aborted) throw new Error(`Sekali did not answer within ${question.timeout_ms / 1000} s`);
    // `fetch` keeps the reason in its error's cause. For a name with two addresses, that has only a
    // code.
    const { message, code } = Object(Object(cause).cause);
    throw new Error(`Sekali cannot be reached: ${message || code || messageOf(cause)}`, { cause });
  }
}

function problemOf({ status, body }: Reply): string {
  // A Sekali without this route says that it has no such source.
  const hint = status === 404 ? ` (if the source is not found: ${NO_ROUTE})` : "";
  try {
    return `Sekali answered ${status}: ${JSON.parse(Buffer.from(body).toString()).message.slice(0, 1000)}${hint}`;
  } catch {
    return `the server answered ${status}; ${status < 500 ? NO_ROUTE : "Sekali may be down"}`;
  }
}
