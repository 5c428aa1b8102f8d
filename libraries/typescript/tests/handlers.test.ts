import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { inArray, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { sqliteTable, text } from "drizzle-orm/sqlite-core";
import pg from "pg";
import { Handlers, Wait } from "sekali-app";
import { withDrizzle } from "sekali-app/drizzle";
import { withPg } from "sekali-app/pg";
import { withPrisma } from "sekali-app/prisma";
import { deliver } from "sekali-app/testing";
import { expect, test } from "vitest";
import { ask } from "./requests.js";

const secret = "fake-app-secret-for-tests";
const count = () => {};
const keep = () => {};

async function setUp(settings = {}) {
  const db = drizzle(`file:${randomUUID()}.db`);
  const webhooks = new Handlers({ secret, database: { ...withDrizzle(db), ...settings } });
  await webhooks.migrate();
  await db.run(sql`create table ledger (id text)`);
  return { db, webhooks, rows: async (on = db) => (await on.all(sql`select * from ledger`)).length };
}

test.each([[""], [" "], [undefined], [[]], [[secret, ""]]])("the secret %j is refused", (secret) => {
  expect(() => new Handlers({ secret, database: withPg(new pg.Pool()) })).toThrow("the secret is empty");
});

test("a single connection is refused", () => {
  expect(() => withPg(new pg.Client())).toThrow("pass a Pool");
});

test("a client of another Prisma is refused", () => {
  expect(() => withPrisma({ orm: {}, transaction() {} })).toThrow("install prisma@7");
});

test("a late event runs only each", async () => {
  const { webhooks } = await setUp();
  webhooks.each("shop", "order.*", count);
  webhooks.latest("shop", "order.*", keep);
  expect(await deliver(webhooks, "shop", "order.paid", {}, { version: 2 })).toMatchObject({ ran: ["count", "keep"] });
  expect(await deliver(webhooks, "shop", "order.created", {}, { version: 1 })).toMatchObject({ ran: ["count"], late: ["keep"] });
  expect(await deliver(webhooks, "shop", "orderly", {})).toMatchObject({ ran: [] });
});

test("an unclear order is refused", async () => {
  const { webhooks } = await setUp();
  webhooks.latest("shop", "a", count);
  expect(() => webhooks.latest("shop", "b", keep)).toThrow('"count" and "keep" need a group');
  expect(() => webhooks.latest("shop", "b", { group: "other" }, count)).toThrow('two handlers of shop are named "count"');
  webhooks.latest("other", "a", { group: "one" }, count);
  expect(() => webhooks.latest("other", "b", { group: "one", by: (event) => event.id }, keep)).toThrow("both need a `by`");
});

test("an own key keeps the order of each entity", async () => {
  const { webhooks } = await setUp();
  webhooks.latest("shop", "*", { by: () => "user" }, keep);
  for (const [day, entity, version, late] of [[1, "a", 2, []], [2, "b", 1, []], [3, "a", 1, ["keep"]]]) {
    expect(await deliver(webhooks, "shop", "set", day, { entity, version, time: new Date(2026, 0, day) })).toMatchObject({ late });
  }
});

test("a branch that outlives its handler writes nothing", async () => {
  const { webhooks, rows } = await setUp();
  const branches = [];
  const straggle = ({ run }) => branches.push(sleep(20).then(() => run(sql`insert into ledger values ('late')`)).catch(String));
  webhooks.each("shop", "done", (_event, tx) => straggle(tx));
  webhooks.each("shop", "nested", (_event, tx) => tx.transaction(async (inner) => straggle(inner) && Promise.reject(new Wait("not yet"))));
  await deliver(webhooks, "shop", "done", {});
  await expect(deliver(webhooks, "shop", "nested", {})).rejects.toThrow(Wait);
  expect(await Promise.all(branches)).toEqual(Array(2).fill("Error: the transaction has ended; await every query in the handler"));
  expect(await rows()).toBe(0);
});

test("a query that was being built does not outlive its handler", async () => {
  const { webhooks, rows } = await setUp();
  const ledger = sqliteTable("ledger", { id: text() });
  let insert: { values(row: object): unknown };
  webhooks.each("shop", "*", async (_event, tx) => {
    await tx.insert(ledger).values({ id: "early" });
    await tx.insert(ledger).select(tx.select().from(ledger).where(inArray(ledger.id, tx.select().from(ledger))));
    insert = tx.insert(ledger);
  });
  await deliver(webhooks, "shop", "paid", {});
  expect(() => insert.values({ id: "late" })).toThrow("the transaction has ended");
  expect(await rows()).toBe(2);
});

test("a returned failure does not commit", async () => {
  const { webhooks } = await setUp();
  webhooks.each("shop", "*", () => new Response("", { status: 500 }));
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("returned the status 500");
});

test("a duplicate is not prepared, and gets the stored response", async () => {
  const { webhooks } = await setUp();
  let calls = 0;
  webhooks.each("shop", "*", { prepare: () => ++calls }, (_event, _tx, number) => Response.json(number, { status: 201 }));
  for (const duplicate of [false, true]) {
    expect(await deliver(webhooks, "shop", "paid", {}, { forward: true })).toMatchObject({ duplicate, response: { status: 201, body: btoa("1") } });
  }
  expect(calls).toBe(1);
});

test("a handler that has waited enough lets the others commit", async () => {
  const { webhooks, rows } = await setUp();
  webhooks.each("shop", "*", { name: "record" }, (event, tx) => tx.run(sql`insert into ledger values (${event.id})`));
  webhooks.each("shop", "*", { name: "attach" }, (event) => {
    if (event.waited < 600) throw new Wait(`only ${event.waited} s`);
  });
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("only 0 s");
  await expect(deliver(webhooks, "shop", "paid", {}, { waited: 599.5 })).rejects.toThrow("only 599.5 s");
  expect(await rows()).toBe(0);
  expect(await deliver(webhooks, "shop", "paid", {}, { waited: 600 })).toMatchObject({ ran: ["record", "attach"] });
  expect(await rows()).toBe(1);
});

test("waited is in seconds, and 0 if the request does not have it", async () => {
  const { webhooks } = await setUp();
  const seen = [];
  const mail = webhooks.task("mail", (event) => seen.push(event.waited));
  webhooks.each("shop", "*", (event) => seen.push(event.waited) && event.after(mail));
  await ask(webhooks, { id: "fresh" });
  await ask(webhooks, { id: "waiting", waited_ms: 1250 });
  expect(seen).toEqual([0, 0, 1.25, 1.25]);
});

test("only an unmarked after runs again", async () => {
  const { webhooks } = await setUp();
  const calls = [];
  webhooks.after("shop", "*", () => {
    if (calls.push("flaky") === 1) throw new Error("not yet");
  });
  webhooks.after("shop", "*", { name: "steady" }, () => calls.push("steady"));
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("not yet");
  await deliver(webhooks, "shop", "paid", {});
  await deliver(webhooks, "shop", "paid", {});
  expect(calls).toEqual(["flaky", "steady", "flaky"]);
});

test("handlers run in the transaction of a test", async () => {
  const { db, webhooks, rows } = await setUp();
  webhooks.each("shop", "*", async (event, tx) => {
    await tx.run(sql`insert into ledger values (${event.id})`);
    if (event.type === "early") throw new Wait("not yet");
  });
  const work = async (transaction) => {
    await deliver(webhooks, "shop", "paid", {}, { transaction });
    await expect(deliver(webhooks, "shop", "early", {}, { transaction })).rejects.toThrow(Wait);
    throw new Error(`rows: ${await rows(transaction)}`);
  };
  await expect(db.transaction(work)).rejects.toThrow("rows: 1");
  expect(await rows()).toBe(0);
});

test("a handler cannot write after its time limit", async () => {
  const { webhooks, rows } = await setUp({ timeoutMs: 1000 });
  let late: Promise<unknown> | undefined;
  webhooks.each("shop", "*", (_event, tx) => {
    late = sleep(1500).then(() => tx.run(sql`insert into ledger values ('late')`));
    return late;
  });
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow("took over 1000 ms");
  await expect(late).rejects.toThrow("the transaction has ended");
  expect(await rows()).toBe(0);
});

test("the command migrates and prunes", async () => {
  const command = (...words) => execFileSync("node_modules/.bin/sekali-app", words, { encoding: "utf8" });
  const imports = 'import { drizzle } from "drizzle-orm/libsql"; import { Handlers } from "sekali-app"; import { withDrizzle } from "sekali-app/drizzle";';
  writeFileSync("hooks.mjs", `${imports} export const webhooks = new Handlers({ secret: "fake", database: withDrizzle(drizzle("file:command.db")) });`);
  command("migrate", "hooks.mjs");
  for (const days of [399, 401]) await drizzle("file:command.db").run(sql`insert into sekali_receipts values (${days}, '', unixepoch() - ${days * 86400}, '')`);
  expect(command("prune", "hooks.mjs")).toBe("receipts deleted: 1\n");
  expect(command("prune", "hooks.mjs", "--days", "1")).toBe("receipts deleted: 1\n");
});

test.each(["at once", "in two parts", "in chunks", "watched"])("Node's route reads a body that comes %s", async (way) => {
  const { webhooks } = await setUp();
  const bodies = [];
  webhooks.answer = async (_, body) => [200, bodies.push(Buffer.from(body).toString())];
  const server = createServer((request, response) => webhooks.express(way === "watched" ? request.on("data", count) : request, response));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const texts = ["", "small", "large".repeat(100_000)];
  for (const text of texts) {
    const headers = way === "in chunks" ? {} : { "content-length": text.length };
    const sent = request({ host: "127.0.0.1", port: server.address().port, method: "POST", headers, agent: false });
    const answered = once(sent, "response");
    sent.write(text.slice(0, 2));
    if (way === "in two parts") await sleep(20);
    sent.end(text.slice(2));
    (await answered)[0].resume();
  }
  server.close();
  expect(bodies).toEqual(texts);
});
