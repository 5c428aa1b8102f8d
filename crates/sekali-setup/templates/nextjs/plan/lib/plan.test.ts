import { Reject } from "sekali-app";
import { expect, test } from "vitest";
import { planOf } from "./plan";

const subscription = (price: string, status: string, created = 1) => ({ id: `sub_${created}`, status, created, items: { data: [{ price: { id: price } }] } });

test("the best subscription in force decides", () => {
  const [pro, basic] = [subscription("price_Pro", "active", 1), subscription("price_Basic", "trialing", 2)];
  expect(planOf([pro, basic])).toEqual({ plan: "pro", subscription: pro });
  expect(planOf([subscription("price_Pro", "canceled"), basic])).toEqual({ plan: "basic", subscription: basic });
  expect(planOf([subscription("price_Basic", "unpaid")])).toEqual({ plan: "free", subscription: null });
});

test("an unknown price is rejected while it is in force", () => {
  expect(() => planOf([subscription("price_Unknown", "active")])).toThrow(Reject);
  expect(planOf([subscription("price_Unknown", "canceled")]).plan).toBe("free");
});
