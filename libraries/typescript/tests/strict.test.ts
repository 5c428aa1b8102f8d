// The application's own client inside a handler.
// DATABASE_URL chooses the database, and so the adapters.
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Handlers, outside, Wait } from "sekali-app";
import { withPrisma } from "sekali-app/prisma";
import { deliver } from "sekali-app/testing";
import { describe, expect, onTestFinished, test } from "vitest";
import { ask, secret } from "./requests.js";
import { dialect, login, prismaClass, stacks, url } from "./stacks.js";

const ignore = () => {};
const onServers = test.skipIf(dialect === "sqlite");

function gate() {
  let open: (value?: unknown) => void;
  const opened = new Promise((resolve) => {
    open = resolve;
  });
  return { open, opened };
}

describe.each(stacks)("%s", (name, connect) => {
  const nests = test.skipIf(name === "pg" || name === "mysql2");

  /** Returns an application whose one handler does what its event's type names in `ways`. */
  async function setUp(ways, { strict = undefined, size = 4, timeoutMs = undefined } = {}) {
    const stack = await connect(size, { timeoutMs });
    onTestFinished(stack.close);
    const webhooks = new Handlers({ secret, database: stack.database, strict });
    await webhooks.migrate();
    const run = (sql) => stack.database.transaction((tx) => stack.database.execute(tx, sql, []));
    for (const table of ["ledger (id varchar(64) primary key)", "notes (id varchar(64) primary key, entry varchar(64))"]) await run(`create table if not exists ${table}`);
    for (const table of ["ledger", "sekali_receipts"]) await run(`delete from ${table}`);
    webhooks.each("shop", "*", { name: "handle" }, (event, tx) => ways[event.type]({ ...stack, event, tx }));
    return { ...stack, webhooks, send: (type, id = type) => deliver(webhooks, "shop", type, {}, { id }) };
  }

  test("each form of a write commits only with the event, on a pool of one", async () => {
    let [write, isReady] = [undefined, false];
    const pay = async ({ event, tx, count }) => {
      const before = await count();
      await write(event.id, tx);
      expect(await count(), event.id).toBe(before + 1);
      if (!isReady) throw new Wait("not yet");
    };
    const { send, count, add, forms } = await setUp({ pay }, { size: 1 });
    for (const [index, [form, way]] of Object.entries({ add: (id) => add(id), ...forms }).entries()) {
      [write, isReady] = [way, false];
      await expect(send("pay", form), form).rejects.toThrow(Wait);
      expect(await count(), form).toBe(index);
      isReady = true;
      await send("pay", form);
      expect(await count(), form).toBe(index + 1);
    }
  });

  test("a query that the handler only returns is in the transaction", async () => {
    const { webhooks, count } = await setUp({ pay: ({ add }) => add("one") });
    expect(await ask(webhooks, { action: "rollback" })).toMatchObject({ result: "done", ran: ["handle"] });
    expect(await count()).toBe(0);
  });

  test("what would leave the transaction fails the event, even if the handler catches it", async () => {
    const pay = async ({ event, add, refused }) => {
      await add("first");
      await refused[event.id]("second").catch(ignore);
    };
    const { send, count, refused } = await setUp({ pay });
    for (const form of Object.keys(refused)) await expect(send("pay", form), form).rejects.toThrow(/second connection|savepoint/);
    expect(await count()).toBe(0);
  });

  test("work that is not awaited is refused after a rollback, and runs after a commit", async () => {
    const [ended, branches] = [gate(), []];
    const straggle = ({ event, add }) => branches.push(ended.opened.then(() => add(event.id)).then(() => "written", String));
    const { send, count } = await setUp({ done: straggle, early: (given) => straggle(given) && Promise.reject(new Wait("not yet")) });
    await send("done");
    await expect(send("early")).rejects.toThrow(Wait);
    ended.open();
    expect(await Promise.all(branches)).toEqual(["written", expect.stringMatching(/rolled back|Failed query/)]);
    expect(await count()).toBe(1);
  });

  nests("a nested transaction that fails takes only its own writes and calls with it", async () => {
    const [failed, mails] = [gate(), []];
    const pay = async ({ event, tx, add, nest }) => {
      let straggler: Promise<unknown>;
      event.after(mail, "before");
      const failing = nest(tx, async (addInside) => {
        straggler = failed.opened.then(() => addInside("straggler"));
        await addInside("undone");
        event.after(mail, "undone");
        throw new Error("no");
      });
      await failing.catch(failed.open);
      await expect(straggler).rejects.toThrow();
      // On PostgreSQL, only the savepoint keeps this error from ending the transaction.
      await nest(tx, (addInside) => addInside("twice").then(() => addInside("twice"))).catch(ignore);
      await nest(tx, async () => event.after(mail, "kept"));
      await add("kept");
    };
    const { send, count, webhooks } = await setUp({ pay });
    const mail = webhooks.task("mail", (_event, text) => mails.push(text));
    await send("pay");
    expect([await count(), mails]).toEqual([1, ["before", "kept"]]);
  });

  nests("a write beside a nested transaction is never lost with it", async () => {
    const beside = async ({ event, tx, add, nest }) => {
      const [begun, written] = [gate(), gate()];
      const nested = nest(tx, async () => {
        begun.open();
        await written.opened;
        if (event.type === "failing") throw new Error("no");
      });
      await Promise.all([nested.catch(ignore), begun.opened.then(() => add(event.id)).then(written.open)]);
    };
    const { send, count } = await setUp({ failing: beside, passing: beside });
    await expect(send("failing")).rejects.toThrow("may have undone a query that ran beside it");
    await send("passing");
    expect(await count()).toBe(1);
  });

  onServers("other requests neither join the transaction nor see it", async () => {
    const [written, looked] = [gate(), gate()];
    const pay = async ({ add }) => {
      await add("event");
      written.open();
      await Promise.all([add("in the same tick"), looked.opened]);
      throw new Wait("not yet");
    };
    const { send, count, add } = await setUp({ pay });
    const sent = send("pay");
    await written.opened;
    await add("page");
    expect(await count()).toBe(1);
    looked.open();
    await expect(sent).rejects.toThrow(Wait);
    expect(await count()).toBe(1);
  });

  onServers("outside writes beside the transaction, and says so", async () => {
    const { webhooks, count } = await setUp({ pay: ({ add }) => outside(() => add("log")).then(() => add("undone")) });
    expect(await ask(webhooks, { action: "rollback" })).toMatchObject({ result: "done", outside: ["handle"], beside: [] });
    expect(await count()).toBe(1);
  });

  onServers("with strict: false, statements go where they went, and the answer names a writer", async () => {
    const ways = {
      read: ({ count }) => count(),
      own: ({ database, tx }) => database.execute(tx, "insert into ledger values ('own')", []),
      write: ({ event, add, forms }) => (forms?.[event.id] ?? add)(event.id).then(() => Promise.reject(new Wait("not yet"))),
    };
    const { webhooks, count, forms } = await setUp(ways, { strict: false });
    for (const type of ["read", "own"]) expect(await ask(webhooks, { type, id: type })).toMatchObject({ result: "done", beside: [] });
    // The other forms need `tx`, or cannot be seen.
    const ids = ["add", ...Object.keys(forms ?? {}).filter((form) => !/ of /.test(form))];
    for (const id of ids) expect(await ask(webhooks, { type: "write", id }), id).toMatchObject({ result: "wait", beside: ["handle"] });
    expect(await count()).toBe(1 + ids.length);
  });

  onServers.each([true, false])("a backlog leaves connections to the application, with strict: %s", async (strict) => {
    const [started, served] = [gate(), gate()];
    const pay = async ({ event, add }) => {
      started.open();
      await served.opened;
      await add(event.id);
    };
    const { send, count } = await setUp({ pay }, { strict, size: 3 });
    const backlog = Promise.all(Array.from({ length: 12 }, (_, number) => send("pay", `event ${number}`)));
    await started.opened;
    for (let page = 0; page < 5; page++) expect(await count()).toBe(0);
    served.open();
    await backlog;
    expect(await count()).toBe(12);
  });

  onServers("a handler that waits for its own lock ends at the time limit", async () => {
    let write: Promise<unknown>;
    const pay = async ({ add }) => {
      await add("same");
      write = outside(() => add("same"));
      await write;
    };
    const { send, count } = await setUp({ pay }, { timeoutMs: 2000 });
    await expect(send("pay")).rejects.toThrow("took over 2000 ms");
    await write;
    expect(await count()).toBe(1);
  });

  nests("a nested transaction that hangs ends at the time limit", async () => {
    const pay = ({ tx, nest }) => nest(tx, (addInside) => addInside("undone").then(() => gate().opened));
    const { send, count } = await setUp({ pay }, { timeoutMs: 2000, size: 1 });
    await expect(send("pay")).rejects.toThrow("took over 2000 ms");
    // It needs the pool's one connection.
    await expect(Promise.race([count(), sleep(15_000, "the connection is still held", { ref: false })])).resolves.toBe(0);
  });

  /**
   * Adds a handler with `prepare` and `lock` for the source `remote`.
   * Each run of `prepare` first calls the next of the event's `meanwhile`.
   */
  async function setUpRefresh() {
    const { webhooks, add, count } = await setUp({});
    const owner = randomUUID();
    const meanwhile = {};
    const fetches = [];
    const saved = [];
    const prepare = async (event) => {
      const number = fetches.push(event.id);
      await meanwhile[event.id]?.shift()?.();
      return number;
    };
    webhooks.each("remote", "*", { name: "refresh", prepare, lock: (event) => `${owner} ${event.payload.key}` }, async (event, _tx, number) => {
      await add(`${event.id} ${number}`);
      saved.push(`${event.id} ${number}`);
    });
    const refresh = (id, key = "one") => ask(webhooks, { source: "remote", id, payload: { key } });
    return { webhooks, owner, meanwhile, fetches, saved, refresh, count };
  }

  test("prepare runs again if another event has committed under its lock, with or without a row for the lock", async () => {
    const { meanwhile, saved, refresh, count } = await setUpRefresh();
    meanwhile.slow = [() => refresh("fast")];
    meanwhile.slower = [() => refresh("faster")];
    expect(await refresh("slow")).toMatchObject({ result: "done", ran: ["refresh"] });
    expect(await refresh("slower")).toMatchObject({ result: "done", ran: ["refresh"] });
    expect(saved).toEqual(["fast 2", "slow 3", "faster 5", "slower 6"]);
    expect(await count()).toBe(4);
  });

  test("prepare runs once if the other event has another lock, or rolls back", async () => {
    const { webhooks, owner, meanwhile, fetches, refresh } = await setUpRefresh();
    webhooks.each("other", "*", { lock: () => `${owner} one` }, () => Promise.reject(new Wait("not yet")));
    meanwhile.first = [() => refresh("elsewhere", "two")];
    meanwhile.second = [() => ask(webhooks, { source: "other", id: "waiting" })];
    await refresh("first");
    await refresh("second");
    expect(fetches).toEqual(["first", "elsewhere", "second"]);
  });

  test("an event whose prepare is overtaken twice waits, and blames no handler", async () => {
    const { webhooks, owner, meanwhile, saved, refresh } = await setUpRefresh();
    webhooks.each("other", "*", { lock: () => `${owner} one` }, ignore);
    meanwhile.slow = [() => refresh("fast"), () => ask(webhooks, { source: "other", id: "without prepare" })];
    const message = "other events with the same lock kept committing while prepare of refresh ran";
    expect(await refresh("slow")).toMatchObject({ result: "wait", ran: [], error: { handler: null, message } });
    expect(saved).toEqual(["fast 2"]);
    expect(await refresh("slow")).toMatchObject({ result: "done", duplicate: false });
    expect(saved).toEqual(["fast 2", "slow 4"]);
  });

  test("an event that its twin overtakes is a duplicate, in either round", async () => {
    const { meanwhile, saved, refresh } = await setUpRefresh();
    meanwhile.early = [() => refresh("early")];
    meanwhile.late = [() => refresh("fast"), () => refresh("late")];
    expect(await refresh("early")).toMatchObject({ result: "done", duplicate: true });
    expect(await refresh("late")).toMatchObject({ result: "done", duplicate: true });
    expect(saved).toEqual(["early 2", "fast 4", "late 6"]);
  });

  onServers.each([false, true])("prepare runs again if it ran while another event held the lock, with an earlier row: %s", async (hasRow) => {
    const { webhooks, owner, meanwhile, fetches, refresh } = await setUpRefresh();
    if (hasRow) await refresh("earlier");
    const [holding, release] = [gate(), gate()];
    webhooks.each("other", "*", { lock: () => `${owner} one` }, async () => {
      holding.open();
      await release.opened;
    });
    const holder = ask(webhooks, { source: "other", id: "holder" });
    await holding.opened;
    meanwhile.slow = [release.open];
    expect(await refresh("slow")).toMatchObject({ result: "done" });
    expect(await holder).toMatchObject({ result: "done" });
    expect(fetches.filter((id) => id === "slow")).toHaveLength(2);
  });

  function unhook(client) {
    const hooked = client._originalClient ?? client;
    // The methods of the class remain. postgres.js has none.
    if (name === "drizzleOnPostgresJs") hooked.begin = async () => {};
    else for (const method of ["_request", "query", "execute"]) delete hooked[method];
  }

  // Without its `begin`, postgres.js has no transactions.
  test.skipIf(name === "drizzleOnPostgresJs")("by default, handlers still write through tx if the hook is gone", async () => {
    const { webhooks, client, count } = await setUp({ pay: ({ database, tx }) => database.execute(tx, "insert into ledger values ('one')", []) });
    unhook(client);
    expect(await ask(webhooks, { wants_handlers: true })).toMatchObject({ result: "done", strict: false });
    expect(await count()).toBe(1);
  });

  test("by default, a database without a hook works", async () => {
    const { database } = await setUp({});
    const webhooks = new Handlers({ secret, database: { ...database, hook: undefined } });
    webhooks.each("shop", "*", ignore);
    expect(await ask(webhooks, { wants_handlers: true })).toMatchObject({ result: "done", strict: false });
  });

  test.skipIf(dialect !== "postgresql")("the failure after a caught error names outside", async () => {
    const pay = async ({ event, add }) => {
      await add("twice");
      await add("twice").catch(ignore);
      if (event.id === "goes on") await add("next");
    };
    const { send } = await setUp({ pay });
    for (const id of ["ends", "goes on"]) await expect(send("pay", id), id).rejects.toThrow("outside(fn)");
  });

  test("prune deletes only the locks without a token", async () => {
    const { webhooks, database } = await setUp({});
    const rows = [...Array(600).keys()].map((id) => `('${id}', '', '', '', '')`).concat("('lock', 'token', '', '', '')", "('position', '', 'entity', '1', '1')");
    await database.transaction((tx) => database.execute(tx, "delete from sekali_positions", []));
    await database.transaction((tx) => database.execute(tx, `insert into sekali_positions values ${rows.join(", ")}`, []));
    await webhooks.prune();
    const left = await database.transaction((tx) => database.query(tx, "select id from sekali_positions order by id", []));
    expect(left.map(({ id }) => id)).toEqual(["lock", "position"]);
  });

  test("with strict: true, handlers are unavailable if the hook is gone", async () => {
    const { webhooks, client, count } = await setUp({ pay: ({ add }) => add("one") }, { strict: true });
    unhook(client);
    expect(await ask(webhooks, {})).toMatchObject({ result: "unavailable", error: { message: expect.stringContaining("got past the hook") } });
    expect(await count()).toBe(0);
  });
});

test("a statement that hangs does not hold up the answer", { skip: dialect !== "postgresql" }, async () => {
  const { database, client, close } = await stacks[0][1](2, { timeoutMs: 500 });
  const webhooks = new Handlers({ secret, database, strict: true });
  webhooks.each("shop", "*", () => client.query("select pg_advisory_xact_lock(1)"));
  const holder = await client.connect();
  await holder.query("select pg_advisory_lock(1)");
  await expect(deliver(webhooks, "shop", "hangs", {})).rejects.toThrow("took over 500 ms");
  holder.release(true);
  await close();
});

test("Prisma's schema has the receipts, unless the search path does", { skip: dialect !== "postgresql" }, async () => {
  const { PrismaPg } = await import("@prisma/adapter-pg");
  const start = async (options) => {
    const prisma = new (prismaClass())({ adapter: new PrismaPg({ ...login, options }, { schema: "my App" }) });
    onTestFinished(() => prisma.$disconnect());
    await prisma.$executeRaw`create schema if not exists "my App"`;
    const webhooks = new Handlers({ secret, database: withPrisma(prisma) });
    await webhooks.migrate();
    const mail = webhooks.task("mail", ignore);
    webhooks.latest("shop", "*", { name: "keep", lock: () => 1 }, (event) => event.after(mail));
    expect(await deliver(webhooks, "shop", "in a schema", {})).toMatchObject({ ran: ["keep"], tasks: ["mail"] });
    expect(await webhooks.prune()).toBe(0);
    return prisma.$queryRaw`select 1 from pg_tables where schemaname = 'my App'`;
  };
  expect(await start("-c search_path=public")).toHaveLength(0);
  expect(await start("-c search_path=nothing")).toHaveLength(2);
});

test("a local setting ends with Prisma's nested transaction", { skip: dialect !== "postgresql" }, async () => {
  const { client, database, close } = await Object.fromEntries(stacks).prisma(2);
  onTestFinished(close);
  const webhooks = new Handlers({ secret, database, strict: true });
  await webhooks.migrate();
  const read = (on) => on.$queryRaw`select coalesce(current_setting('app.bypass', true), '') as value`;
  const seen = [];
  webhooks.each("shop", "settings", { name: "named" }, async () => {
    seen.push((await client.$transaction([client.$executeRaw`select set_config('app.bypass', ${"list"}, true)`, read(client)]))[1], await read(client));
    await client.$executeRaw`set local app.bypass = 'event'`;
    seen.push(await client.$transaction((tx) => tx.$executeRaw`set local app.bypass = 'callback'`.then(() => read(tx))), await read(client));
  });
  webhooks.each("shop", "unnamed", () => client.$transaction([client.$executeRaw`select set_config(${"app.bypass"}, 'on', true)`]));
  await deliver(webhooks, "shop", "settings", {});
  expect(seen.map(([row]) => row.value)).toEqual(["list", "", "callback", "event"]);
  await expect(deliver(webhooks, "shop", "unnamed", {})).rejects.toThrow("would keep this setting");
});

test("drizzle-kit push keeps the receipts", async () => {
  const { db, database, close } = await stacks.at(-1)[1](2);
  onTestFinished(close);
  const webhooks = new Handlers({ secret, database });
  webhooks.latest("shop", "*", { name: "keep" }, ignore);
  await webhooks.migrate();
  await deliver(webhooks, "shop", "pushed", {});
  // On MariaDB, drizzle-kit has to leave the tables alone.
  const isMariadb = dialect === "mysql" && /MariaDB/.test(JSON.stringify(await database.query(db, "select version()", [])));
  writeFileSync("sekali.ts", isMariadb ? "export {};" : execFileSync("node_modules/.bin/sekali-app", ["schema", dialect, "--drizzle"]));
  const filter = isMariadb ? "!{sekali_*,ledger,notes}" : "sekali_*";
  const address = dialect === "sqlite" ? `file:${url.pathname}` : url.href.split("?")[0];
  const push = ["push", "--force", "--verbose", "--dialect", dialect, "--schema", "sekali.ts", "--url", address, "--tablesFilter", filter];
  expect(execFileSync("node_modules/.bin/drizzle-kit", push, { encoding: "utf8" })).toContain("No changes detected");
  expect(await deliver(webhooks, "shop", "pushed", {})).toMatchObject({ duplicate: true });
  expect(await deliver(webhooks, "shop", "older", {}, { time: new Date(0) })).toMatchObject({ late: ["keep"] });
});
