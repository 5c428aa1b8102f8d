import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { parseJson, readEvent } from "./node_modules/sekali-app/dist/event.js";
import { verify } from "./node_modules/sekali-app/dist/protocol.js";
import { positionKey } from "./node_modules/sekali-app/dist/plan.js";
import { sign } from "./node_modules/sekali-app/dist/refresh.js";

const { secret, destination, requests, positions, refresh } = JSON.parse(readFileSync("vectors.json", "utf8"));
const read = ({ signature, body, now }) => verify(["fake-older-secret", secret], destination, signature, Buffer.from(body, "base64"), now);

test.each(requests)("the request: $name", (vector) => {
  if (vector.refused) return expect(() => read(vector)).toThrow(vector.refused);
  const { id, type, entity, version, time, key, body, payload } = readEvent(...read(vector));
  const asText = payload && Object.fromEntries(Object.entries(payload).map(([name, value]) => [name, String(value)]));
  const rest = { version: version && String(version), time_seconds: time && time / 1000, body: Buffer.from(body).toString("base64"), payload: asText };
  expect({ id, type, entity, key, ...rest }).toEqual(vector.event);
});

test.each(positions)("the position of $group by $by", ({ group, by, id }) => {
  expect(positionKey(read(requests[0])[0], group, by)).toBe(id);
});

test("the signature of refresh", () => {
  expect(sign(secret, atob(refresh.body), refresh.now)).toBe(refresh.signature);
});

test("a number is rounded nowhere", () => {
  const text = '[9007199254740991, -9007199254740993, 0.1, 1.50000000000000000, 0.12345678901234567891, 1e400, "\\\\", 7]';
  expect(parseJson(Buffer.from(text))).toEqual([9007199254740991, -9007199254740993n, 0.1, 1.5, "0.12345678901234567891", "1e400", "\\", 7]);
  expect(parseJson(Buffer.from('{"id" :\n9007199254740993}'))).toEqual({ id: 9007199254740993n });
  expect(parseJson(Buffer.from("[8999999999999999, 1234567890123456.789]"))).toEqual([8999999999999999, "1234567890123456.789"]);
  expect(parseJson(Buffer.from("9007199254740993"))).toBe(9007199254740993n);
  expect(parseJson(Buffer.from('{"ids": "1,9007199254740993"}'))).toEqual({ ids: "1,9007199254740993" });
});
