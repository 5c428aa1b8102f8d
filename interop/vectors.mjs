// Amazon SNS and Google Pub/Sub sign with keys that a receiver fetches from them, which nothing here can stand in for.
// So their SDKs judge our own vectors, with the keys that those bring: each has to say what the vector expects.
import { createPublicKey } from "node:crypto";
import { EventEmitter } from "node:events";
import { readFileSync } from "node:fs";
import https from "node:https";
import { mock } from "node:test";
import { OAuth2Client } from "google-auth-library";
import MessageValidator from "sns-validator";

const vectors = JSON.parse(readFileSync(new URL("../crates/sekali-verify/testdata/vectors.json", import.meta.url)));

function sns({ body, params }) {
  // The SDK keeps a certificate by its address, and all vectors have the same.
  https.get = (_, answer) => {
    const response = Object.assign(new EventEmitter(), { statusCode: 200 });
    setImmediate(() => {
      answer(response);
      response.emit("data", Buffer.from(params.cert_pem));
      response.emit("end");
    });
    return Object.assign(new EventEmitter(), { setTimeout() {} });
  };
  return new Promise((done, refuse) => new MessageValidator().validate(body, (problem) => (problem ? refuse(problem) : done(true))));
}

// Whose token it is has to be looked at by whoever uses the SDK.
async function pubsub({ headers, params }) {
  const key = (jwk) => createPublicKey({ key: jwk, format: "jwk" }).export({ type: "spki", format: "pem" });
  const keys = Object.fromEntries(params.jwks.keys.map((jwk) => [jwk.kid, key(jwk)]));
  const token = headers.Authorization?.slice("Bearer ".length) ?? "";
  const ticket = await new OAuth2Client().verifySignedJwtWithCertsAsync(token, keys, params.audience, ["https://accounts.google.com"]);
  const { email, email_verified } = ticket.getPayload();
  return email === params.email && email_verified;
}

const checks = { "aws-sns": sns, "google-pubsub": pubsub };
const judged = vectors.filter(({ provider }) => provider in checks);
for (const vector of judged) {
  mock.timers.enable({ apis: ["Date"], now: vector.now * 1000 });
  const taken = await checks[vector.provider](vector).catch(() => false);
  mock.timers.reset();
  const expected = ["valid", "challenge"].includes(vector.expect);
  console.log(`${vector.id}: ${taken ? "taken" : "refused"}`);
  if (taken !== expected) {
    console.error(`${vector.id} should be ${vector.expect}`);
    process.exitCode = 1;
  }
}
if (judged.length < 16) throw new Error("there were more vectors");
