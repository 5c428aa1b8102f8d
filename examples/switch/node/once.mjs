// What a Node handler behind Sekali needs. Copy this file.
import { createHmac, timingSafeEqual } from "node:crypto";

const TOLERANCE_SECONDS = 300;

/**
 * Returns the idempotency key if Sekali signed the request, and null otherwise.
 * @param {string} secret `forward.secret`
 * @param {import("node:http").IncomingHttpHeaders} headers
 * @param {Buffer} body the bytes as they arrived
 * @returns {string | null}
 */
export function verify(secret, headers, body) {
  const signingKey = Buffer.from(secret.replace(/^whsec_/, ""), "base64");
  if (signingKey.length === 0) throw new Error("the secret is empty");
  // webhook-id equals Idempotency-Key, and the signature covers it.
  const key = String(headers["webhook-id"] ?? "");
  const time = headers["webhook-timestamp"];
  const mac = createHmac("sha256", signingKey).update(`${key}.${time}.`).update(body);
  const expected = Buffer.from(`v1,${mac.digest("base64")}`);
  const isSigned = String(headers["webhook-signature"])
    .split(" ")
    .map((signature) => Buffer.from(signature))
    .some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected));
  return isSigned && Math.abs(Date.now() / 1000 - Number(time)) <= TOLERANCE_SECONDS ? key : null;
}

/**
 * Stores the key in PostgreSQL, and returns whether it is new. A concurrent duplicate waits for the transaction.
 * @param {import("pg").ClientBase} transaction a client after `begin`, not a pool
 * @param {string} key
 * @returns {Promise<boolean>}
 */
export async function once(transaction, key) {
  if (!/^[0-9a-f]{64}$/.test(key)) throw new Error('set forward.idempotency_key = "scoped"');
  const sql = "insert into webhook_once (idempotency_key) values ($1) on conflict do nothing";
  return (await transaction.query(sql, [key])).rowCount === 1;
}
