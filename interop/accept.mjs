// Reads signed requests, one a line, and has each provider's own SDK verify them. `--tamper` changes a byte of each
// body that was accepted, or expects another token where that is all there is, and demands that it is refused then.
import { createHash } from "node:crypto";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { verifyWebhook as clerkVerify } from "@clerk/backend/webhooks";
import { verifyRequest as contentfulVerify } from "@contentful/node-apps-toolkit";
import EasyPost from "@easypost/api";
import { validateSignature } from "@line/bot-sdk";
import { LinearWebhookClient } from "@linear/sdk/webhooks";
import { verifyWebhookSignature as notionVerify } from "@notionhq/client";
import { verify as octokitVerify } from "@octokit/webhooks-methods";
import { Paddle, WebhooksValidator } from "@paddle/paddle-node-sdk";
import { isValidSignature as sanityVerify } from "@sanity/webhook";
import { shopifyApi } from "@shopify/shopify-api";
import "@shopify/shopify-api/adapters/web-api";
import { verifySignature as vonageVerify } from "@vonage/jwt";
import { WorkOS } from "@workos-inc/node";
import { AwsLambdaReceiver } from "@zoom/rivet/users";
import braintree from "braintree";
import Chargebee, { basicAuthValidator } from "chargebee";
import { HTTP } from "cloudevents";
import coinbase from "coinbase-commerce-node";
import { verifyKey as discordVerify } from "discord-interactions";
import { verifySignature as gocardlessVerify } from "gocardless-nodejs";
import OpenAI from "openai";
import Razorpay from "razorpay";
import { Resend } from "resend";
import Stripe from "stripe";
import { Webhook as StandardWebhook } from "standardwebhooks";
import { Webhook as SvixWebhook } from "svix";
import { unwrapWebhook as telnyxUnwrap } from "telnyx/lib/webhooks";
import twilio from "twilio";
import { WebflowClient } from "webflow-api";

// The 5 seconds of Paddle and the 30 of Contentful are too few for two languages after one another on a busy machine.
const patience = 300;
WebhooksValidator.MAX_VALID_TIME_DIFFERENCE = patience;
// Zoom's SDK prints every request to standard output.
console.debug = () => {};

// Every check is true, or false, or throws.
const checks = {
  stripe: (r, h) => !!Stripe.webhooks.constructEvent(r.body, h["stripe-signature"], r.secret),
  // It returns nothing, and throws for a wrong signature.
  svix: (r, h) => new SvixWebhook(r.secret).verify(r.body, h) === undefined,
  "standard-webhooks": (r, h) => !!new StandardWebhook(r.secret).verify(r.body, h),
  // These send by the standard; each writes the key in its own way.
  bigcommerce: (r, h) => !!new StandardWebhook(btoa(r.secret)).verify(r.body, h),
  render: (r, h) => !!new StandardWebhook(r.secret).verify(r.body, h),
  supabase: (r, h) => !!new StandardWebhook(r.secret.replace("v1,", "")).verify(r.body, h),
  github: (r, h) => octokitVerify(r.secret, r.body, h["x-hub-signature-256"]),
  twilio: (r, h) => r.url.includes("bodySHA256=")
    ? twilio.validateRequestWithBody(r.secret, h["x-twilio-signature"], r.url, r.body)
    : twilio.validateRequest(r.secret, h["x-twilio-signature"], r.url, form(r.body)),
  razorpay: (r, h) => Razorpay.validateWebhookSignature(r.body, h["x-razorpay-signature"], r.secret),
  line: (r, h) => validateSignature(r.body, r.secret, h["x-line-signature"]),
  paddle: (r, h) => new Paddle("fake-api-key").webhooks.isSignatureValid(r.body, r.secret, h["paddle-signature"]),
  clerk: (r, h) => clerkVerify(new Request(r.url, { method: "POST", headers: h, body: r.body }), { signingSecret: r.secret }).then(Boolean),
  "coinbase-commerce": (r, h) => coinbase.Webhook.verifySigHeader(r.body, h["x-cc-webhook-signature"], r.secret),
  contentful: (r, h) => contentfulVerify(r.secret, { method: r.method, path: target(r.url), headers: h, body: r.body }, patience),
  discord: (r, h) => discordVerify(r.body, h["x-signature-ed25519"], h["x-signature-timestamp"], r.secret),
  easypost: (r, h) => !!new EasyPost("fake-api-key").Utils.validateWebhook(Buffer.from(r.body), h, r.secret),
  // It returns nothing, and throws where it does not fit.
  gocardless: (r, h) => gocardlessVerify(r.body, r.secret, h["webhook-signature"]) === undefined,
  linear: (r, h) => new LinearWebhookClient(r.secret).verify(Buffer.from(r.body), h["linear-signature"]),
  notion: (r, h) => notionVerify({ body: r.body, signature: h["x-notion-signature"], verificationToken: r.secret }),
  openai: (r, h) => new OpenAI({ apiKey: "fake-api-key" }).webhooks.unwrap(r.body, h, r.secret).then(Boolean),
  resend: (r, h) => !!new Resend("re_fake").webhooks.verify({
    payload: r.body, webhookSecret: r.secret,
    headers: { id: h["svix-id"], timestamp: h["svix-timestamp"], signature: h["svix-signature"] },
  }),
  sanity: (r, h) => sanityVerify(r.body, h["sanity-webhook-signature"], r.secret),
  shopify,
  telnyx: (r, h) => telnyxUnwrap(r.body, { headers: h, key: r.secret }).then(Boolean),
  // The token has the hash of the body, which is left to whoever uses the SDK.
  vonage: (r, h) => {
    const token = h.authorization.slice("Bearer ".length);
    const claims = JSON.parse(Buffer.from(token.split(".")[1], "base64url"));
    return vonageVerify(token, r.secret) && claims.payload_hash === createHash("sha256").update(r.body).digest("hex");
  },
  webflow: (r, h) => new WebflowClient({ accessToken: "fake" }).webhooks.verifySignature({ headers: h, body: r.body, secret: r.secret }),
  // These two read the body, and print it anew.
  workos: (r, h) => new WorkOS("sk_fake").webhooks.verifyHeader({ payload: JSON.parse(r.body), sigHeader: h["workos-signature"], secret: r.secret }),
  zoom: (r, h) => new AwsLambdaReceiver({ webhooksSecretToken: r.secret }).start()({ headers: h, body: r.body }).then((answer) => answer.statusCode === 200),
  // No signature: that the SDK reads it as an event, and that the token is the one that was given.
  cloudevents: (r, h) => HTTP.toEvent({ headers: h, body: r.body }).validate() && h.authorization === `Bearer ${r.secret}`,
  braintree: (r) => {
    const { bt_signature, bt_payload } = Object.fromEntries(new URLSearchParams(r.body));
    return braintreeGateway(r).webhookNotification.parse(bt_signature, bt_payload).then(Boolean);
  },
  // It returns nothing, and throws where the password is another, or where it reads no event.
  chargebee: (r, h) => {
    const requestValidator = basicAuthValidator((user, password) => `${user}:${password}` === r.secret);
    const { webhooks } = new Chargebee({ site: "fake", apiKey: "fake" });
    return webhooks.createHandler({ requestValidator }).handle({ headers: h, body: r.body }).then(() => true);
  },
};
const elsewhere = ["adyen", "hubspot", "huggingface", "mailgun", "mollie", "sendgrid", "slack", "square"]; // checked by accept.py only
const tokens = ["chargebee", "cloudevents"]; // no changed body is noticed

export function braintreeGateway({ secret, settings }) {
  const environment = braintree.Environment.Sandbox;
  return new braintree.BraintreeGateway({ environment, merchantId: "fake", publicKey: settings.public_key, privateKey: secret });
}

const target = (url) => new URL(url).pathname + new URL(url).search;

function form(body) {
  const pairs = new URLSearchParams(body);
  return Object.fromEntries([...new Set(pairs.keys())].map((name) => [name, pairs.getAll(name)]));
}

async function shopify(r, h) {
  const app = { apiKey: "fake", apiVersion: "2026-01", hostName: "hooks.example.test", isEmbeddedApp: false };
  const api = shopifyApi({ ...app, apiSecretKey: r.secret, logger: { log: () => {} } });
  // It insists on headers that are not signed.
  const unsigned = Object.fromEntries(["topic", "shop-domain", "api-version", "webhook-id"].map((name) => [`x-shopify-${name}`, "any"]));
  const rawRequest = new Request(r.url, { method: "POST", headers: { ...unsigned, ...h } });
  return (await api.webhooks.validate({ rawBody: r.body, rawRequest })).valid;
}

export async function accepted(request) {
  const headers = Object.fromEntries(Object.entries(request.headers).map(([name, value]) => [name.toLowerCase(), value]));
  return checks[request.preset](request, headers);
}

function tampered(request) {
  if (tokens.includes(request.preset)) return { ...request, secret: `${request.secret}x` };
  // Braintree's signature may stand before what it signs.
  const start = Math.max(0, request.body.indexOf("bt_payload="));
  const rest = request.body.slice(start).replace(/[0-9]/, (digit) => String((Number(digit) + 1) % 10));
  const body = request.body.slice(0, start) + rest;
  if (body === request.body) throw new Error(`${request.id} has no digit to change`);
  return { ...request, body };
}

async function judge(request) {
  try {
    return [await accepted(request), null];
  } catch (problem) {
    return [false, String(problem.message ?? problem).split("\n")[0]];
  }
}

async function main(tampers) {
  const missing = new Set(Object.keys(checks));
  let failed = false;
  for await (const text of createInterface({ input: process.stdin })) {
    const request = JSON.parse(text);
    const { id, preset } = request;
    if (!(preset in checks)) {
      const known = elsewhere.includes(preset);
      failed ||= !known;
      console.log(JSON.stringify({ id, accepted: null, error: known ? "not checked here" : "no such check" }));
      continue;
    }
    missing.delete(preset);
    let [taken, error] = await judge(request);
    failed ||= !taken;
    if (tampers && !taken) error = `refused before it was changed: ${error}`;
    if (tampers && taken) {
      [taken, error] = await judge(tampered(request));
      failed ||= taken;
    }
    console.log(JSON.stringify({ id, accepted: taken, error }));
  }
  if (missing.size > 0) console.error(`accept.mjs: not run: ${[...missing].join(", ")}`);
  process.exitCode = failed || missing.size > 0 ? 1 : 0;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await main(process.argv.includes("--tamper"));
