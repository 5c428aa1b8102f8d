import { Wait } from "sekali-app";
import { deliver } from "sekali-app/testing";
import { expect, test } from "vitest";
import { prisma } from "./prisma";
import { webhooks } from "./webhooks";

const ROLL_BACK = new Error("the test has passed, and its transaction is rolled back");
const LIMIT = { timeout: 30_000 };

test("the end of an old subscription leaves the plan of the new one", LIMIT, async () => {
  const work = prisma.$transaction(async (transaction) => {
    await transaction.customer.create({ data: { id: "cus_1", email: "buyer@example.com" } });
    const subscribe = async (id: string, price: string, status: string, customer = "cus_1") => {
      const object = { id, customer, status, created: 1, items: { data: [{ price: { id: price } }] } };
      // Sekali writes the mirror before it calls the handlers.
      await transaction.stripeSubscription.upsert({ where: { id }, create: { id, customer, data: object }, update: { data: object } });
      await deliver(webhooks, "stripe", "customer.subscription.updated", { data: { object } }, { entity: id, transaction });
      return (await transaction.customer.findUniqueOrThrow({ where: { id: "cus_1" } })).plan;
    };
    expect(await subscribe("sub_old", "price_Pro", "active")).toBe("pro");
    expect(await subscribe("sub_new", "price_Basic", "active")).toBe("pro");
    expect(await subscribe("sub_old", "price_Pro", "canceled")).toBe("basic");
    await expect(subscribe("sub_other", "price_Pro", "active", "cus_unknown")).rejects.toThrow(Wait);
    throw ROLL_BACK;
  }, LIMIT);
  await expect(work).rejects.toBe(ROLL_BACK);
});

test("only a paid pack counts, and only once", LIMIT, async () => {
  const work = prisma.$transaction(async (transaction) => {
    await transaction.customer.create({ data: { id: "cus_1", email: "buyer@example.com" } });
    const checkOut = async (type: string, id: string, status: string, mode = "payment", cents = 500) => {
      const object = { id, customer: "cus_1", mode, payment_status: status, amount_total: cents };
      const { tasks } = await deliver(webhooks, "stripe", `checkout.session.${type}`, { data: { object } }, { transaction });
      return [(await transaction.customer.findUniqueOrThrow({ where: { id: "cus_1" } })).credits, tasks];
    };
    expect(await checkOut("completed", "cs_1", "paid", "subscription")).toEqual([0, []]);
    expect(await checkOut("completed", "cs_2", "unpaid")).toEqual([0, []]);
    expect(await checkOut("completed", "cs_3", "no_payment_required")).toEqual([0, []]);
    expect(await checkOut("completed", "cs_4", "paid", "payment", 0)).toEqual([0, []]);
    expect(await checkOut("async_payment_succeeded", "cs_2", "paid")).toEqual([100, ["sendReceipt"]]);
    expect(await checkOut("completed", "cs_2", "paid")).toEqual([100, []]);
    throw ROLL_BACK;
  }, LIMIT);
  await expect(work).rejects.toBe(ROLL_BACK);
});
