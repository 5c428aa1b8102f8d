// Credits each payment once, whatever comes twice: ACCOUNTS_SECRET=whsec_… node app.mjs
//
// The ledger is a file with a line for each payment, which is on the disk before it is answered. In a database, insert its id
// and the credit in one transaction.
import { createHmac, timingSafeEqual } from "node:crypto";
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, truncateSync, writeSync } from "node:fs";
import { createServer } from "node:http";

const secret = Buffer.from(process.env.ACCOUNTS_SECRET.replace("whsec_", ""), "base64");
const path = process.env.ACCOUNTS_FILE ?? "accounts.jsonl";
const ledger = new Map();

if (existsSync(path)) {
  const text = readFileSync(path, "utf8");
  // A line without an end was not answered: it comes again.
  const whole = text.slice(0, text.lastIndexOf("\n") + 1);
  truncateSync(path, Buffer.byteLength(whole));
  for (const line of whole.split("\n").filter(Boolean)) {
    const credit = JSON.parse(line);
    ledger.set(credit.payment, credit);
  }
}
const file = openSync(path, "a");
process.on("exit", () => closeSync(file));

function isSigned(headers, body) {
  const { "webhook-id": id, "webhook-timestamp": sent, "webhook-signature": signature = "" } = headers;
  const expected = Buffer.from("v1," + createHmac("sha256", secret).update(`${id}.${sent}.`).update(body).digest("base64"));
  const given = Buffer.from(signature);
  const isFresh = Math.abs(Date.now() / 1000 - Number(sent)) < 300;
  return isFresh && given.length === expected.length && timingSafeEqual(given, expected);
}

function credit({ payment, account, amount }) {
  if (ledger.has(payment)) return;
  const entry = { payment, account, amount };
  writeSync(file, JSON.stringify(entry) + "\n");
  fsyncSync(file);
  ledger.set(payment, entry);
}

createServer(async (request, response) => {
  if (request.method === "GET") {
    const amounts = [...ledger.values()].map((entry) => entry.amount);
    return response.end(String(amounts.reduce((sum, amount) => sum + amount, 0)));
  }
  const body = Buffer.concat(await request.toArray());
  if (!isSigned(request.headers, body)) return response.writeHead(401).end("not from Sekali");
  credit(JSON.parse(body));
  response.end("credited");
}).listen(Number(process.env.PORT ?? 8001), "127.0.0.1");
