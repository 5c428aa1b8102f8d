import assert from "node:assert/strict";
import { test } from "node:test";
import { Reject } from "sekali-app";
import { planOf } from "./plan.mjs";

/** @type {(price: string, status: string, created?: number) => import("./plan.mjs").Subscription} */
const subscription = (price, status, created = 1) => ({ id: `sub_${created}`, status, created, items: { data: [{ price: { id: price } }] } });

test("the best subscription in force decides", () => {
  const [pro, basic] = [subscription("price_Pro", "active", 1), subscription("price_Basic", "trialing", 2)];
  assert.deepEqual(planOf([pro, basic]), { plan: "pro", subscription: pro });
  assert.deepEqual(planOf([subscription("price_Pro", "canceled"), basic]), { plan: "basic", subscription: basic });
  assert.deepEqual(planOf([subscription("price_Basic", "unpaid")]), { plan: "free", subscription: null });
});

test("an unknown price is rejected while it is in force", () => {
  assert.throws(() => planOf([subscription("price_Unknown", "active")]), Reject);
  assert.equal(planOf([subscription("price_Unknown", "canceled")]).plan, "free");
});
