// The setting `onError`, and the log without it.
import { randomUUID } from "node:crypto";
import { drizzle } from "drizzle-orm/libsql";
import { Handlers, Reject, Wait } from "sekali-app";
import { withDrizzle } from "sekali-app/drizzle";
import { deliver } from "sekali-app/testing";
import { expect, onTestFinished, test, vi } from "vitest";
import { ask, secret } from "./requests.js";

const LOGGED = ["could not handle the event %s of %s:", "event", "shop"];
const ERRORS = { fail: new RangeError("it is broken"), reject: new Reject("it is wrong"), wait: new Wait("not yet") };
const throwing = (error) => () => Promise.reject(error);

/** Returns handlers that throw the error that an event's type names. */
async function setUp(onError, { hasTables = true } = {}) {
  const log = vi.spyOn(console, "error").mockImplementation(() => {});
  onTestFinished(() => log.mockRestore());
  const webhooks = new Handlers({ secret, database: withDrizzle(drizzle(`file:${randomUUID()}.db`)), onError });
  if (hasTables) await webhooks.migrate();
  for (const [type, error] of Object.entries(ERRORS)) webhooks.each("shop", type, { name: type }, throwing(error));
  return { webhooks, logged: log.mock.calls };
}

test("without a hook, only a failure is logged", async () => {
  const { webhooks, logged } = await setUp(undefined);
  for (const type of Object.keys(ERRORS)) await ask(webhooks, { type });
  expect(logged).toEqual([[...LOGGED, ERRORS.fail]]);
});

test("the hook gets a failure and a rejection in place of the log, but no Wait", async () => {
  const seen = [];
  const { webhooks, logged } = await setUp((error, { event, handler }) => seen.push([error, event.payload, handler]));
  for (const type of [...Object.keys(ERRORS), "unhandled"]) await ask(webhooks, { type, payload: { type } });
  expect(seen).toEqual([
    [ERRORS.fail, { type: "fail" }, "fail"],
    [ERRORS.reject, { type: "reject" }, "reject"],
  ]);
  expect(logged).toEqual([]);
});

test("the hook gets no handler's name if the tables are out of reach", async () => {
  const onError = vi.fn();
  const { webhooks } = await setUp(onError, { hasTables: false });
  expect(await ask(webhooks, { type: "fail" })).toMatchObject({ result: "unavailable" });
  expect(onError.mock.calls).toMatchObject([[expect.any(Error), { event: { id: "event" }, handler: null }]]);
});

test("the hook gets each task and after handler that fails, although the answer names one", async () => {
  const names = [];
  const { webhooks } = await setUp((_error, { handler }) => names.push(handler));
  const tasks = [webhooks.task("early", throwing(ERRORS.wait)), webhooks.task("mail", throwing(ERRORS.fail))];
  webhooks.each("shop", "pay", (event) => tasks.map((task) => event.after(task)));
  webhooks.after("shop", "pay", { name: "notify" }, throwing(ERRORS.fail));
  expect(await ask(webhooks, { type: "pay" })).toMatchObject({ result: "wait", error: { handler: "early" } });
  expect(names).toEqual(["mail", "notify"]);
});

test("the hook gets neither a forged request nor what deliver throws", async () => {
  const onError = vi.fn();
  const { webhooks } = await setUp(onError);
  expect(await webhooks.answer("", Buffer.from("{}\n{}"))).toMatchObject([401, { result: "refused" }]);
  await expect(deliver(webhooks, "shop", "fail", {})).rejects.toThrow(RangeError);
  expect(onError).not.toHaveBeenCalled();
});

test("the answer waits for the hook's promise", async () => {
  let isFlushed = false;
  const { webhooks } = await setUp(async () => {
    await new Promise(setImmediate);
    isFlushed = true;
  });
  await ask(webhooks, { type: "fail" });
  expect(isFlushed).toBe(true);
});

const hookError = new Error("the hook is broken");
const throwAtOnce = () => {
  throw hookError;
};
const both = [[...LOGGED, ERRORS.fail], ["onError failed:", hookError]];

test.each([
  ["throws", throwAtOnce, both],
  ["rejects", throwing(hookError), both],
  ["hangs", () => new Promise(() => {}), []],
])("a hook that %s changes no answer", async (_, onError, lines) => {
  const { webhooks, logged } = await setUp(onError);
  expect(await ask(webhooks, { type: "fail" })).toMatchObject({ result: "failed", error: { handler: "fail", type: "RangeError", message: "it is broken" } });
  expect(logged).toEqual(lines);
});
