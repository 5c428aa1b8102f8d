// `when`, `lock`, tasks, and the requests with an action.
// The conformance suite has their races and kills.
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { Handlers } from "sekali-app";
import { withDrizzle } from "sekali-app/drizzle";
import { deliver } from "sekali-app/testing";
import { expect, test } from "vitest";
import { ask, keyOf, secret } from "./requests.js";

const fail = () => {
  throw new Error("no mail today");
};

/** `deploy` returns the handlers of another version of the application. */
async function setUp() {
  const file = `file:${randomUUID()}.db`;
  const db = drizzle(file);
  const deploy = () => new Handlers({ secret, database: withDrizzle(db) });
  const webhooks = deploy();
  await webhooks.migrate();
  return { file, db, deploy, webhooks, receipts: async () => JSON.stringify(await db.all(sql`select * from sekali_receipts`)) };
}

test("a skipped event leaves the order as it is", async () => {
  const { webhooks } = await setUp();
  const when = async (event) => event.type !== "ignored";
  webhooks.latest("shop", "*", { name: "keep", when }, () => {});
  webhooks.after("shop", "*", { name: "notify", when }, () => {});
  expect(await deliver(webhooks, "shop", "ignored", {}, { version: 2 })).toMatchObject({ ran: [], skipped: ["keep", "notify"] });
  expect(await deliver(webhooks, "shop", "canceled", {}, { version: 1 })).toMatchObject({ ran: ["keep", "notify"], skipped: [] });
});

test.each([[""], [{}], [true]])("the lock %j is refused", async (key) => {
  const { webhooks } = await setUp();
  webhooks.each("shop", "*", { lock: () => key }, () => {});
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("`lock` must return");
});

test("a call is retried alone, under one key, and then loses its arguments", async () => {
  const { webhooks, receipts } = await setUp();
  const calls = [];
  let hasRow = true;
  const mail = webhooks.task("mail", (event, to) => calls.push([to, event.key]) === 1 && fail());
  // The handler removes what its own `lock` reads.
  webhooks.each("shop", "*", { lock: () => (hasRow ? 7 : fail()) }, (event) => {
    hasRow = false;
    for (const to of ["änn@example.com", "bob@example.com"]) event.after(mail, to);
  });
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("no mail today");
  expect(await deliver(webhooks, "shop", "paid", {})).toMatchObject({ duplicate: true, tasks: ["mail"] });
  expect(calls.map(([to]) => to)).toEqual(["änn@example.com", "bob@example.com", "änn@example.com"]);
  expect(calls.map(([, key]) => key === calls[0][1])).toEqual([true, false, true]);
  expect(await receipts()).not.toContain("example.com");
});

test("a resend for latest repeats no call, and a forced replay does", async () => {
  const { webhooks } = await setUp();
  const mail = webhooks.task("mail", () => {});
  webhooks.latest("shop", "*", { name: "keep" }, (event) => event.after(mail, Math.random()));
  expect(await ask(webhooks, {})).toMatchObject({ tasks: ["mail"] });
  expect(await ask(webhooks, { key: keyOf("resent"), first_key: keyOf("event"), latest_only: true })).toMatchObject({ ran: ["keep"], tasks: [] });
  expect(await ask(webhooks, { key: keyOf("forced"), first_key: keyOf("event") })).toMatchObject({ ran: ["keep"], tasks: ["mail"] });
});

test.each([[new Date()], [1n], [[undefined]], [Number.NaN], [{ list: [new Map()] }], [() => {}]])("the argument %s fails the event, even if the handler catches that", async (value) => {
  const { webhooks } = await setUp();
  const mail = webhooks.task("mail", () => {});
  webhooks.each("shop", "*", (event) => expect(() => event.after(mail, value)).toThrow());
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("stored as JSON");
});

test("a call of a try whose commit failed does not run", async () => {
  const { db } = await setUp();
  const database = withDrizzle(db);
  let commits = 0;
  const conflict = () => Promise.reject(Object.assign(new Error("could not serialize"), { code: "40001" }));
  const transaction = (work) => database.transaction((tx) => work(tx).then((value) => (++commits === 1 ? conflict() : value)));
  const webhooks = new Handlers({ secret, database: { ...database, transaction } });
  const texts = [];
  const mail = webhooks.task("mail", (_event, text = "the default") => texts.push(text));
  webhooks.each("shop", "*", (event) => (event.type === "later" || commits === 0) && event.after(mail, undefined));
  for (const type of ["paid", "later"]) await deliver(webhooks, "shop", type, {});
  expect(texts).toEqual(["the default"]);
});

test("only a handler calls, and only a task", async () => {
  const { webhooks } = await setUp();
  const mail = webhooks.task("mail", () => {});
  expect(() => webhooks.task("mail", fail)).toThrow("two tasks");
  webhooks.each("shop", "unknown", (event) => event.after(fail));
  webhooks.each("shop", "early", { prepare: (event) => event.after(mail) }, () => {});
  await expect(deliver(webhooks, "shop", "unknown", {})).rejects.toThrow("webhooks.task(name, fn)");
  await expect(deliver(webhooks, "shop", "early", {})).rejects.toThrow("only while an each or latest handler");
});

test("the command lists and drops leftovers, which prune keeps", async () => {
  const { file, db, deploy, webhooks, receipts } = await setUp();
  const mail = webhooks.task("mail", fail);
  webhooks.each("shop", "*", (event) => event.after(mail, "ann@example.com"));
  for (const id of ["one", "two\u001b"]) expect(await ask(webhooks, { id })).toMatchObject({ result: "failed", error: { handler: "mail" } });
  await db.run(sql`update sekali_receipts set created_at = created_at - 500 * 86400`);
  expect(await webhooks.prune()).toBe(2);
  expect(await ask(deploy(), { id: "one" })).toMatchObject({ result: "failed", error: { message: expect.stringContaining("no task is named mail") } });

  const imports = 'import { drizzle } from "drizzle-orm/libsql"; import { Handlers } from "sekali-app"; import { withDrizzle } from "sekali-app/drizzle";';
  writeFileSync("tasks.mjs", `${imports} export const webhooks = new Handlers({ secret: "fake", database: withDrizzle(drizzle("${file}")) });`);
  const command = (...words) => execFileSync("node_modules/.bin/sekali-app", ["tasks", "tasks.mjs", ...words], { encoding: "utf8" });
  const listed = command();
  expect(listed).toMatch(/ {2}mail {2}shop {2}two\ufffd {2}/);
  expect([command("--drop", listed.split(" ")[0]), command("--drop", "mail"), command()]).toEqual(["calls dropped: 1\n", "calls dropped: 1\n", "no call is pending\n"]);
  expect(await ask(deploy(), { id: "one" })).toMatchObject({ result: "done", tasks: [] });
  expect(await receipts()).not.toContain("example.com");
});

test("only runs one handler, once, for an event that the others have had", async () => {
  const { deploy, webhooks } = await setUp();
  const [runs, later] = [[], deploy()];
  for (const one of [webhooks, later]) one.each("shop", "*", { name: "credit" }, () => void runs.push("credit"));
  later.each("shop", "*", { name: "bonus" }, (event) => void runs.push(`bonus ${event.id}`));
  later.after("shop", "*", { name: "notify", when: (event) => event.id !== "forced" }, fail);
  for (const id of ["event", "forced"]) await ask(webhooks, { id });
  await ask(later, { id: "forced", key: keyOf("again"), first_key: keyOf("forced") });
  expect(await ask(later, { action: "inspect" })).toMatchObject({ duplicate: true, ran: ["credit"], missed: ["bonus"], pending: [] });
  for (const id of ["event", "event", "forced", "unhandled"]) expect(await ask(later, { id, action: "only", handler: "bonus" })).toMatchObject({ result: "done" });
  expect(runs).toEqual(["credit", "credit", "credit", "bonus forced", "bonus event"]);
  expect(await ask(later, { action: "inspect" })).toMatchObject({ ran: ["credit", "bonus"], missed: [] });
  expect(await ask(later, { action: "inspect", id: "unhandled" })).toMatchObject({ duplicate: false, ran: [] });
});

test("a rollback leaves nothing, and an unknown action is refused", async () => {
  const { webhooks, receipts } = await setUp();
  const mail = webhooks.task("mail", fail);
  webhooks.each("shop", ["pay", "tip"], { name: "credit" }, (event) => event.after(mail));
  webhooks.after("shop", "*", fail);
  const handlers = [{ name: "credit", kind: "each", source: "shop", types: ["pay", "tip"] }, { name: "fail", kind: "after" }];
  expect(await ask(webhooks, { action: "rollback", wants_handlers: true })).toMatchObject({ result: "done", ran: ["credit"], handlers, strict: true });
  expect(await receipts()).toBe("[]");
  for (const head of [{ action: "erase" }, { sekali: 2 }]) expect(await ask(webhooks, head)).toMatchObject({ result: "refused" });
});

test("json has plain values, and an event can be cloned", async () => {
  const { webhooks } = await setUp();
  webhooks.each("shop", "*", (event) => {
    expect([typeof event.payload.id, JSON.stringify(event.json)]).toEqual(["bigint", '{"id":9007199254740992}']);
    expect(structuredClone(event).type).toBe("paid");
  });
  await deliver(webhooks, "shop", "paid", Buffer.from('{"id": 9007199254740993}'));
});

/**
 * Sets up a handler of each kind.
 * `log` shows the mails, and whether the options of the other handlers were called.
 */
async function setUpShop() {
  const { webhooks, receipts } = await setUp();
  const log = [];
  const option = () => log.push("option");
  const mail = webhooks.task("mail", (event) => (event.payload.isFlaky && event.attempt === 1 ? fail() : log.push(`mail ${event.id}`)));
  const notify = () => {};
  webhooks.latest("shop", ["pay", "change"], { name: "keep" }, (event) => event.after(mail));
  webhooks.each("shop", "pay", { name: "credit", when: option, lock: option, prepare: option }, () => {});
  for (const types of [["pay", "send"], "pa*"]) webhooks.after("shop", types, { when: option }, notify);
  // Events are ordered by their id.
  const send = (id, fields = {}) => {
    const ofAction = fields.action && { latest_only: true, key: keyOf(`${id} ${fields.action}`), first_key: keyOf(id) };
    return ask(webhooks, { id, order: { entity: "entity", position: id, time: id }, ...ofAction, ...fields });
  };
  return { send, log, receipts };
}

const fetched = { headers: { "sekali-origin": "fetch" } };
const latest = { action: "latest", ...fetched };

test("an import runs only latest handlers, and drops their calls", async () => {
  const { send, log, receipts } = await setUpShop();
  expect(await send("probe", { action: "import", type: "test" })).toMatchObject({ result: "done", ran: [] });
  for (const duplicate of [false, true]) {
    const answer = await send("b", { action: "import" });
    expect(answer).toMatchObject({ result: "done", duplicate, ran: ["keep"] });
    expect(answer).not.toHaveProperty("withheld");
  }
  expect([log, JSON.parse(await receipts())]).toMatchObject([[], [{ id: keyOf("b import") }]]);
  expect(await send("a")).toMatchObject({ ran: ["credit", "notify"], late: ["keep"] });
});

test("latest withholds the other handlers until an ordinary request", async () => {
  const { send, log } = await setUpShop();
  for (const duplicate of [false, true]) expect(await send("a", latest)).toMatchObject({ duplicate, ran: ["keep"], withheld: ["credit", "notify"] });
  expect(log).toEqual(["mail a"]);
  expect(await send("a", fetched)).toMatchObject({ ran: ["keep", "credit", "notify"], tasks: [] });
  expect(await send("b", { ...latest, type: "send" })).toMatchObject({ result: "done", withheld: ["notify"] });
  for (const fields of [{ type: "change" }, { source: "other" }]) expect(await send("c", { ...latest, ...fields })).not.toHaveProperty("withheld");
});

test("an ordinary request runs the call that latest left", async () => {
  const { send } = await setUpShop();
  const payload = { isFlaky: true };
  expect(await send("a", { ...latest, payload })).toMatchObject({ result: "failed" });
  await send("b");
  expect(await send("a", { ...fetched, payload, attempt: 2 })).toMatchObject({ late: ["keep"], tasks: ["mail"] });
});
