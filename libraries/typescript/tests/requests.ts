// Signs requests that `deliver` does not send.
import { createHash, createHmac } from "node:crypto";

export const secret = "fake-app-secret-for-tests";
export const keyOf = (text) => createHash("sha256").update(text).digest("hex");

/** Returns the answer to a request of the source `shop`. */
export async function ask(webhooks, fields) {
  return (await webhooks.answer(...signed(fields)))[1];
}

/** Returns the signature and the body of such a request. */
export function signed({ id = "event", payload = {}, ...fields }) {
  const head = {
    sekali: fields.action ? 2 : 1,
    destination: "app",
    key: keyOf(id),
    first_key: null,
    once_key: null,
    latest_only: false,
    wants_response: false,
    source: "shop",
    tenant: "",
    id,
    type: "pay",
    entity_type: "",
    entity: "entity",
    version: null,
    time: null,
    received_at: new Date().toISOString(),
    attempt: 1,
    headers: {},
    order: { entity: "entity", position: "1", time: "1" },
    ...fields,
  };
  const [body, seconds] = [Buffer.from(`${JSON.stringify(head)}\n${JSON.stringify(payload)}`), Math.floor(Date.now() / 1000)];
  const digest = createHmac("sha256", secret).update(`sekali-app-v1\n${seconds}\n`).update(body).digest("hex");
  return [`t=${seconds},v1=${digest}`, body];
}
