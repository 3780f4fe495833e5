// A shop that goes from an order to its payout over HTTP and webhooks. Its types come from the served
// OpenAPI document.
//
// It needs Node 26. With the shop `birch` of docs/shops/http.md, and its KEY:
//
//   export SHOP_API_KEY=$KEY WEBHOOK_PORT=8000 WEBHOOK_SECRET=whsec_$(openssl rand -base64 32)
//   echo "$WEBHOOK_SECRET" | holdfast shop webhook set birch --url http://127.0.0.1:8000/ --secret-file -
//   npm ci && npm run build && npm start
//
// TypeScript 7 compiles it. The generator needs the compiler API of TypeScript 6, so package.json has both.
//
// It needs SHOP_API_URL, SHOP_API_KEY, WEBHOOK_SECRET and WEBHOOK_PORT, and HOLDFAST_BANK_URL of the simulated
// bank. The shop's reference prefix is its id in capitals.

import { randomBytes, randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { CompactEncrypt, importJWK } from "jose";
import createClient from "openapi-fetch";
import { Webhook } from "standardwebhooks";
import type { components, paths } from "./holdfast.js";

type Schemas = components["schemas"];
type Event = Schemas["WebhookEvent"];
type EventOf<Type extends Event["type"]> = Extract<Event, { type: Type }>;
type Outcome<Body> = { data?: Body; error?: Schemas["Problem"]; response: Response };

function setting(name: string): string {
  const value = process.env[name];
  if (!value) throw new Error(`set ${name}`);
  return value;
}

const apiKey = setting("SHOP_API_KEY");
const shopId = apiKey.split("_")[1] ?? "";
const api = createClient<paths>({
  baseUrl: setting("SHOP_API_URL"),
  headers: { Authorization: `Bearer ${apiKey}` },
});

// Repeat a request until its outcome is known. With the same Idempotency-Key it takes effect once.
async function answerTo<Body>(send: () => Promise<Outcome<Body>>): Promise<Exclude<Body, Schemas["NotAnswered"]>> {
  for (let tries = 0; tries < 60; tries++) {
    const outcome = await send().catch(() => undefined);
    const status = outcome?.response.status ?? 503;
    if (status === 200) return outcome?.data as Exclude<Body, Schemas["NotAnswered"]>;
    if (status !== 202 && status !== 429 && status < 500) {
      const fields = outcome?.error?.errors?.map(({ field, detail }) => `${field}: ${detail}`);
      throw new Error(fields?.join("; ") ?? outcome?.error?.detail);
    }
    await sleep(1000 * Number(outcome?.response.headers.get("retry-after") ?? 1));
  }
  throw new Error("no answer yet; a real shop keeps the request and sends it again later");
}

const keyed = (key: string) => ({ header: { "Idempotency-Key": key } });

// Encrypt to Holdfast's key. A real shop does this in the seller's browser, or uses the seller page.
async function seal(content: Schemas["SellerEnrolledSealed"] | Schemas["WithdrawalRequestedSealed"]) {
  const key = (await answerTo(() => api.GET("/v1/keys"))).keys.find(({ use }) => use === "enc");
  if (!key) throw new Error("Holdfast has no key to seal to");
  return new CompactEncrypt(new TextEncoder().encode(JSON.stringify(content)))
    .setProtectedHeader({ alg: "ECDH-ES", enc: "A256GCM", kid: key.kid })
    .encrypt(await importJWK(key, "ECDH-ES"));
}

// Events arrive at least once and in any order. A real shop stores them in its database before it answers.
const events = new Map<string, Event>();
const arrivals = new EventEmitter();
const webhook = new Webhook(setting("WEBHOOK_SECRET"));
const server = createServer(async (request, response) => {
  try {
    const event = webhook.verify(await text(request), request.headers as Record<string, string>) as Event;
    events.set(event.id, event);
    arrivals.emit("event");
    response.writeHead(204).end();
  } catch {
    response.writeHead(401).end();
  }
});

async function eventOf<Type extends Event["type"]>(type: Type, isWanted: (event: EventOf<Type>) => boolean) {
  const signal = AbortSignal.timeout(300_000);
  for (;;) {
    const found = [...events.values()].filter((event): event is EventOf<Type> => event.type === type).find(isWanted);
    if (found) return found;
    await once(arrivals, "event", { signal });
  }
}

async function enrol(seller_id: string, password: string) {
  const key = randomUUID();
  const seller = { seller_id, destination_id: "d-1" };
  const destination = { type: "iban", iban: "DE89370400440532013000", holder_name: "Seller One" } as const;
  const sealed = await seal({ ...seller, shop_id: shopId, event_id: key, password, destination });
  await answerTo(() => api.POST("/v1/seller.enrolled", { params: keyed(key), body: { ...seller, sealed } }));
}

async function sell(order_id: string, seller_id: string, amount: number) {
  const transfer = { amount, currency: "EUR", bank_reference: `${shopId.toUpperCase()} ${order_id}` };
  const paid_at = new Date().toISOString();
  const body = { ...transfer, order_id, buyer_id: "b-7", paid_at, splits: [{ seller_id, amount }] };
  const held = await answerTo(() => api.POST("/v1/order.paid", { params: keyed(`paid-${order_id}`), body }));
  console.log(`held ${held.data.holds[0]?.amount} until ${held.data.release_at}`);
  // The buyer's transfer, which only a test has to send itself.
  const credited = await fetch(`${setting("HOLDFAST_BANK_URL")}/credits`, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify([transfer]),
  });
  if (!credited.ok) throw new Error(`the simulated bank answered ${credited.status}`);
}

async function withdrawAll(seller_id: string, password: string) {
  const seller = await answerTo(() => api.GET("/v1/seller", { params: { query: { seller_id } } }));
  if (!seller.can_withdraw) throw new Error(`the seller cannot withdraw: ${seller.blocked_by.join(", ")}`);
  const amount = seller.balances.find(({ currency }) => currency === "EUR")?.withdrawable ?? 0;
  const key = randomUUID();
  const request = { withdrawal_id: key, seller_id, amount, currency: "EUR", destination_id: "d-1" };
  const sealed = await seal({ ...request, shop_id: shopId, event_id: key, password });
  await answerTo(() => api.POST("/v1/withdrawal.requested", { params: keyed(key), body: { ...request, sealed } }));
  const settled = await eventOf("payout.settled", ({ data }) => data.withdrawal_id === key);
  console.log(`paid ${settled.data.amount} to ${seller.accounts[0]?.masked}`);
}

async function report(order_id: string, seller_id: string) {
  const order = await answerTo(() => api.GET("/v1/order", { params: { query: { order_id } } }));
  console.log(`the order is ${order.data.state}, with a commission of ${order.data.fees[0]?.amount}`);
  const query = { seller_id, state: "settled" } as const;
  const withdrawals = await answerTo(() => api.GET("/v1/withdrawals", { params: { query } }));
  console.log(`settled withdrawals: ${withdrawals.items.map(({ amount }) => amount).join(", ")}`);
}

// The feed has the same events as the webhooks, and `type` narrows `data`.
async function findReleaseInFeed(order_id: string) {
  for (let cursor = ""; ; ) {
    const page = await answerTo(() => api.GET("/v1/events", { params: { query: { cursor, facts_only: true } } }));
    for (const event of page.events) {
      if (event.type === "hold.released" && event.data.order_id === order_id) return event.data.amount;
    }
    cursor = page.next;
    if (!page.has_more) await sleep(1000);
  }
}

await once(server.listen(Number(setting("WEBHOOK_PORT")), "127.0.0.1"), "listening");
try {
  const run = randomBytes(4).toString("hex");
  const [orderId, sellerId, password] = [`o-${run}`, `s-${run}`, "correct horse battery"];
  await enrol(sellerId, password);
  await sell(orderId, sellerId, 1000);
  const released = await eventOf("hold.released", ({ data }) => data.order_id === orderId);
  console.log(`released ${released.data.amount}`);
  await withdrawAll(sellerId, password);
  await report(orderId, sellerId);
  console.log(`the feed has a release of ${await findReleaseInFeed(orderId)}`);
} finally {
  server.close();
  server.closeAllConnections();
}
