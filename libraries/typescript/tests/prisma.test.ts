import { execFileSync, spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { PrismaLibSql } from "@prisma/adapter-libsql";
import { Handlers, Wait } from "sekali-app";
import { type PrismaTransaction, withPrisma } from "sekali-app/prisma";
import { deliver } from "sekali-app/testing";
import { expect, test } from "vitest";
import type { Prisma, PrismaClient } from "./client/index.js";

const SCHEMA = `
generator client {
  provider = "prisma-client-js"
  output   = "client"
}
datasource db {
  provider = "sqlite"
}
model Entry {
  id Int @id @default(autoincrement())
}`;

writeFileSync("schema.prisma", SCHEMA);
// Generating needs no engine, and must not download one.
execFileSync("node_modules/.bin/prisma", ["generate"], { env: { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: "1" } });
const Client: typeof PrismaClient = createRequire(import.meta.url)("./client/index.js").PrismaClient;

type Tx = PrismaTransaction<PrismaClient>;
type Extended = Tx & { addTwo(): Promise<unknown>; entry: { addTwo(): Promise<unknown> } };

const add = (tx: Tx): Prisma.PrismaPromise<{ id: number }> => tx.entry.create({ data: {} });
const addTwo = (tx: Tx): Promise<unknown> => tx.$transaction([add(tx), add(tx)]);
const extension = {
  client: {
    addTwo(this: Tx): Promise<unknown> {
      return addTwo(this);
    },
  },
  model: {
    entry: {
      addTwo(this: { $parent: Tx }): Promise<unknown> {
        return addTwo(this.$parent);
      },
    },
  },
};

const WAYS: Record<string, (tx: Extended, outer: PrismaClient) => unknown> = {
  "a list": async (tx) => expect(await addTwo(tx)).toEqual([{ id: 1 }, { id: 2 }]),
  "a callback": (tx) => tx.$transaction((inner) => Promise.all([add(inner), add(inner)])),
  "a list in a callback": (tx) => tx.$transaction(addTwo),
  "two lists at once": (tx) => Promise.all([tx.$transaction([add(tx)]), tx.$transaction([add(tx)])]),
  "a list of the outer client's queries": (tx, outer) => tx.$transaction([add(outer), add(outer)]),
  "a list that is not awaited": (tx) => void addTwo(tx),
  "a list in a client's extension": (tx) => tx.addTwo(),
  "a list in a model's extension": (tx) => tx.entry.addTwo(),
  "queries beside a list that fails": (tx) => {
    const failing = tx.$transaction([add(tx), add(tx), add(tx), tx.entry.create({ data: { id: 1 } })]);
    return Promise.allSettled([failing, add(tx).then(() => add(tx))]);
  },
  "a query in a hook of a list's query": (tx, outer) => {
    const audited = outer.$extends({ query: { entry: { create: ({ args, query }) => add(tx).then(() => query(args)) } } });
    return tx.$transaction([audited.entry.create({ data: {} })]);
  },
  "a list after failed ones": async (tx) => {
    await expect(tx.$transaction([add(tx), tx.entry.create({ data: { id: 1 } })])).rejects.toMatchObject({ code: "P2002" });
    await expect(tx.$transaction([add(tx), Promise.resolve() as never])).rejects.toThrow("a list of Prisma's queries");
    await addTwo(tx);
  },
};

test.each(Object.entries(WAYS))("%s commits only with the event", async (_, write) => {
  const prisma = new Client({ adapter: new PrismaLibSql({ url: `file:${randomUUID()}.db` }) });
  await prisma.$executeRaw`create table Entry (id integer primary key)`;
  const webhooks = new Handlers({ secret: "fake-app-secret-for-tests", database: withPrisma(prisma.$extends(extension)) });
  await webhooks.migrate();
  let isReady = false;
  webhooks.each("shop", "paid", async (_event, tx) => {
    await write(tx as unknown as Extended, prisma);
    if (!isReady) throw new Wait("not yet");
  });
  await expect(deliver(webhooks, "shop", "paid", {})).rejects.toThrow(Wait);
  expect(await prisma.entry.count()).toBe(0);
  isReady = true;
  await deliver(webhooks, "shop", "paid", {});
  expect(await prisma.entry.count()).toBe(2);
});

test("the adapters compile under strict, and tx keeps its type", () => {
  const source = `
    import { drizzle } from "drizzle-orm/node-postgres";
    import { pgTable, text, withReplicas } from "drizzle-orm/pg-core";
    import { Handlers } from "sekali-app";
    import { withDrizzle } from "sekali-app/drizzle";
    import { withPrisma } from "sekali-app/prisma";
    import type { Prisma, PrismaClient } from "./client/index.js";

    declare const prisma: PrismaClient;
    declare function save(tx: Prisma.TransactionClient): Promise<void>;
    const webhooks = new Handlers({ secret: "fake", database: withPrisma(prisma) });
    const mail = webhooks.task("mail", (_event, to: string) => to);
    webhooks.each("shop", "*", (_event, tx) => save(tx));
    // @ts-expect-error
    webhooks.each("shop", "*", (event) => event.after(mail, 1));

    const users = pgTable("users", { id: text() });
    const db = drizzle("", { schema: { users } });
    for (const database of [withDrizzle(db), withDrizzle(withReplicas(db, [db]))]) {
      new Handlers({ secret: "fake", database }).each("shop", "*", async (_event, tx) => {
        // @ts-expect-error
        (await tx.query.users.findFirst())?.name;
        return (await tx.query.users.findFirst())?.id;
      });
    }`;
  writeFileSync("types.mts", source);
  const flags = ["--noEmit", "--strict", "--skipLibCheck", "--module", "esnext", "--moduleResolution", "bundler", "--target", "es2025", "--types", "node"];
  expect(spawnSync("node_modules/.bin/tsc", [...flags, "types.mts"], { encoding: "utf8" })).toMatchObject({ stdout: "", status: 0 });
});
