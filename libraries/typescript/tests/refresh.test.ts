import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { Handlers, outside, RefreshError, Reject, Wait } from "sekali-app";
import { withDrizzle } from "sekali-app/drizzle";
import { deliver } from "sekali-app/testing";
import { afterAll, beforeEach, expect, test } from "vitest";
import { sign } from "./node_modules/sekali-app/dist/refresh.js";
import { ask, secret, signed } from "./requests.js";

const STATE = { id: "cus_1", type: "sekali.customer", customer: "cus_1", entity: "cus_1" };
const asked = [];

/** Answers with a state. The customer's id chooses a fault. */
const sekali = createServer(async (request, response) => {
  const [body, given] = [await text(request), request.headers["sekali-signature"]];
  const { customer, tenant = "" } = JSON.parse(body);
  if (customer === "hangup") return request.socket.destroy();
  if (customer === "slow") {
    const timer = setInterval(() => response.write("x"), 10);
    return response.on("close", () => clearInterval(timer));
  }
  asked.push([request.url, JSON.parse(body)]);
  if (given !== sign(secret, body, Number.parseInt(given.slice(2), 10))) return response.writeHead(401).end();

  const wrong = { other: STATE, event: { type: "paid" }, source: { source: "other" } }[customer];
  const payload = { note: customer === "large" ? "x".repeat(5 << 20) : "" };
  const [signature, state] = signed({ ...STATE, id: customer, customer, tenant, payload, ...wrong });
  const [status, answer, headers] = {
    down: [502, '{"message": "the provider failed"}'],
    old: [404, '{"message": "There is no such source."}'],
    moved: [307, "", { location: "/refresh/elsewhere" }],
    unsigned: [200, state],
    altered: [200, `${state} `, { "sekali-signature": signature }],
  }[customer] ?? [200, state, { "sekali-signature": signature }];
  response.writeHead(status, headers).end(answer);
});
await once(sekali.listen(0, "127.0.0.1"), "listening");
afterAll(() => sekali.close());
beforeEach(() => {
  asked.length = 0;
});

async function setUp(handler = () => ["plan: free -> pro"], settings = {}) {
  const db = drizzle(`file:${randomUUID()}.db`);
  const webhooks = new Handlers({ secret, url: `http://127.0.0.1:${sekali.address().port}/base/`, database: withDrizzle(db), ...settings });
  await webhooks.migrate();
  webhooks.latest("shop", "sekali.customer", { name: "derive" }, handler);
  return { webhooks, receipts: async () => (await db.all(sql`select id from sekali_receipts`)).length };
}

const changesIn = ({ response }) => JSON.parse(Buffer.from(response.body, "base64").toString());

async function expectFailure(promise, problem) {
  const error = await promise.catch((error) => error);
  expect(error).toBeInstanceOf(RefreshError);
  expect(error.message).toMatch(problem);
  return error;
}

test("the state runs once, and its copy has the same changes", async () => {
  let runs = 0;
  const { webhooks } = await setUp(() => [`run ${++runs}`], { secret: ["fake-newer-secret", secret], destination: "app" });
  expect(await webhooks.refresh("shop", "cus_1", { tenant: "acct_1", timeoutMs: 30_000 })).toEqual(["run 1"]);
  const request = ["/base/refresh/shop", { source: "shop", customer: "cus_1", timeout_ms: 30_000, tenant: "acct_1", destination: "app" }];
  expect(asked).toEqual([request, request]);
  const copy = await ask(webhooks, STATE);
  expect([copy.duplicate, changesIn(copy), runs]).toEqual([true, ["run 1"], 1]);
});

test("a state may have megabytes", async () => {
  const { webhooks } = await setUp(({ payload }) => [String(payload.note.length)]);
  expect(await webhooks.refresh("shop", "large")).toEqual([String(5 << 20)]);
});

test.each([
  ["down", "could not refresh down of shop: Sekali answered 502: the provider failed"],
  ["old", /answered 404: .* upgrade Sekali/],
  ["moved", "answered 307"],
  ["unsigned", "it is not signed"],
  ["altered", "the signature is wrong"],
  ["other", "not the state of this customer"],
  ["event", "not the state of this customer"],
  ["source", "not the state of this customer"],
])("the answer for %s runs nothing", async (customer, problem) => {
  const { webhooks, receipts } = await setUp();
  await expectFailure(webhooks.refresh("shop", customer), problem);
  expect([asked.length, await receipts()]).toEqual([1, 0]);
});

test("Sekali hangs up, or its answer trickles", async () => {
  const { webhooks } = await setUp();
  await expectFailure(webhooks.refresh("shop", "hangup"), "Sekali cannot be reached: other side closed");
  await expectFailure(webhooks.refresh("shop", "slow", { timeoutMs: 300 }), "did not answer within 0.3 s");
});

test.each([new Wait("later"), new Reject("never"), new TypeError("price")])("a handler's %s leaves the work to the copy", async (thrown) => {
  const { webhooks, receipts } = await setUp(() => Promise.reject(thrown));
  const error = await expectFailure(webhooks.refresh("shop", "cus_1"), `derive threw ${thrown}`);
  expect([error.cause, await receipts()]).toEqual([thrown, 0]);
});

test("a wrong call asks nothing", async () => {
  const { webhooks } = await setUp();
  await expectFailure((await setUp(undefined, { url: undefined })).webhooks.refresh("shop", "cus_1"), "`url` is not set");
  await expectFailure((await setUp(undefined, { url: "sekali:8686" })).webhooks.refresh("shop", "cus_1"), "must begin with http");
  await expectFailure(webhooks.refresh("shop", null), "provider's id");
  await expectFailure(webhooks.refresh("shop", "cus_1", { timeoutMs: 0 }), "above 0");
  await expectFailure(webhooks.refresh("shoq", "cus_1"), "no handler for sekali.customer");
  webhooks.each("shop", "inside", () => webhooks.refresh("shop", "cus_1"));
  webhooks.each("shop", "outside", () => outside(() => webhooks.refresh("shop", "cus_1")));
  for (const type of ["inside", "outside"]) await expectFailure(deliver(webhooks, "shop", type, {}), "in a handler");
  expect(asked).toEqual([]);
});

test("a task may refresh", async () => {
  const { webhooks } = await setUp();
  const refresh = webhooks.task("refresh", () => webhooks.refresh("shop", "cus_1"));
  webhooks.each("shop", "linked", (event) => event.after(refresh));
  expect((await deliver(webhooks, "shop", "linked", {})).tasks).toEqual(["refresh"]);
});

test("only a list of strings is reported", async () => {
  for (const value of [undefined, { email: "a@example.com" }, [{ id: 1n }], "x".repeat(70_000), new Array(3)]) {
    const { webhooks } = await setUp(() => value);
    for (const wants_response of [false, true]) {
      expect(await ask(webhooks, { ...STATE, action: "rollback", wants_response })).toMatchObject({ result: "done", response: null });
    }
  }
});

test("a long list is cut, and a preview stores nothing", async () => {
  const { webhooks, receipts } = await setUp(() => new Array(999).fill("😀".repeat(999)));
  expect(changesIn(await ask(webhooks, { ...STATE, action: "rollback" }))).toEqual([...new Array(49).fill("😀".repeat(200)), "and 950 more"]);
  expect(await receipts()).toBe(0);
});

test("deliver takes each state as a new read of its customer", async () => {
  const { webhooks } = await setUp(({ entity }) => [entity]);
  webhooks.each("shop", "*", () => ["a@example.com"]);
  for (const _ of [1, 2]) expect(await deliver(webhooks, "shop", "sekali.customer", { customer: { id: "cus_7" } })).toMatchObject({ duplicate: false, changes: ["cus_7"] });
});
