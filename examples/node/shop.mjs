// A shop and its sellers' platform in one file, for Node 26 or newer: signs, seals, publishes, reads and checks.
//
//   npm ci
//   node shop.mjs keygen acme.key                       prints the public key for `holdfast shop key add`
//   node shop.mjs pay acme o-1
//   node shop.mjs enrol acme s-1 "correct horse battery"
//   node shop.mjs withdraw acme s-1 w-1 1000 "correct horse battery"
//   node shop.mjs balance acme s-1
//   node shop.mjs status acme o-1
//
// It needs SHOP_BROKER_URL (or HOLDFAST_BROKER_URL), SHOP.key, and in holdfast-keys.json what
// `holdfast keys public --json` prints.

import { createPrivateKey, createPublicKey, randomBytes, randomUUID, sign, verify } from "node:crypto";
import { appendFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import amqp from "amqplib";
import { CompactEncrypt, importJWK } from "jose";

const ANSWER_SECONDS = 30;
const SINGLE = "application/cloudevents+json";
const USAGE =
  "keygen FILE, pay SHOP ORDER, enrol SHOP SELLER PASSWORD, withdraw SHOP SELLER ID AMOUNT PASSWORD, balance SHOP SELLER or status SHOP ORDER";

// Return the public key of a private one (the raw 32 bytes in base64), creating the file if needed.
function keygen(file) {
  if (!existsSync(file)) {
    writeFileSync(file, randomBytes(32).toString("base64") + "\n", { mode: 0o600, flag: "wx" });
  }
  const { x } = createPublicKey(privateKey(file)).export({ format: "jwk" });
  return Buffer.from(x, "base64url").toString("base64");
}

// Read a private key. Node wants it in DER, which is a fixed prefix and the raw 32 bytes.
function privateKey(file) {
  const raw = Buffer.from(readFileSync(file, "utf8"), "base64");
  const key = Buffer.concat([Buffer.from("302e020100300506032b657004220420", "hex"), raw]);
  return createPrivateKey({ key, format: "der", type: "pkcs8" });
}

// Sign and publish; resolves when the broker has the event on disk, rejects when it does not take it.
async function publish(channel, key, event) {
  const body = Buffer.from(JSON.stringify(event));
  const now = String(Math.floor(Date.now() / 1000));
  const signed = Buffer.concat([Buffer.from(`${event.id}.${now}.`), body]);
  const headers = {
    "webhook-id": event.id,
    "webhook-timestamp": now,
    "webhook-signature": "v1a," + sign(null, signed, key).toString("base64"),
  };
  let isReturned = false;
  const noteReturn = () => (isReturned = true);
  channel.once("return", noteReturn);
  channel.publish("holdfast.inbound", event.type, body, {
    contentType: SINGLE,
    persistent: true,
    mandatory: true,
    headers,
  });
  await channel.waitForConfirms();
  channel.off("return", noteReturn);
  if (isReturned) throw new Error("the event could not be routed to any queue");
}

// Whether one of Holdfast's keys has signed this message.
function isSigned(jwks, message) {
  const { "webhook-id": id, "webhook-timestamp": at, "webhook-signature": signatures } = message.properties.headers;
  const signed = Buffer.concat([Buffer.from(`${id}.${at}.`), message.content]);
  const keys = jwks.filter((jwk) => jwk.use === "sig").map((jwk) => createPublicKey({ key: jwk, format: "jwk" }));
  return signatures
    .split(" ")
    .filter((part) => part.startsWith("v1a,"))
    .some((part) => keys.some((key) => verify(null, signed, key, Buffer.from(part.slice(4), "base64"))));
}

// Encrypt to Holdfast's key (X25519); only Holdfast can read it.
async function seal(jwk, inside) {
  return new CompactEncrypt(new TextEncoder().encode(JSON.stringify(inside)))
    .setProtectedHeader({ alg: "ECDH-ES", enc: "A256GCM", kid: jwk.kid })
    .encrypt(await importJWK(jwk, "ECDH-ES"));
}

// A buyer has paid 12.50 EUR; amounts are cents.
/** @returns {import("./events/order.paid.js").OrderPaid["data"]} */
function orderPaid(shop, orderId) {
  return {
    order_id: orderId,
    buyer_id: "b-7",
    amount: 1250,
    currency: "EUR",
    paid_at: new Date().toISOString(),
    bank_reference: `${shop.toUpperCase()} ${orderId}`, // what the buyer's transfer will carry
    splits: [
      { seller_id: "s-1", amount: 1000 },
      { seller_id: "s-2", amount: 250 },
    ],
  };
}

// A seller chooses a withdrawal password and an account; both travel sealed, for this event only.
/** @returns {Promise<import("./events/seller.enrolled.js").SellerEnrolled["data"]>} */
async function sellerEnrolled(shop, eventId, jwk, seller, password) {
  const outside = { seller_id: seller, destination_id: "d-1" };
  const destination = { type: "iban", iban: "DE89370400440532013000", holder_name: "Seller One" };
  const inside = { ...outside, shop_id: shop, event_id: eventId, password, destination };
  return { ...outside, sealed: await seal(jwk, inside) };
}

// Request a withdrawal; a copy of the whole request is sealed with the password.
/** @returns {Promise<import("./events/withdrawal.requested.js").WithdrawalRequested["data"]>} */
async function withdrawalRequested(shop, eventId, jwk, seller, withdrawal, amount, password) {
  const outside = {
    withdrawal_id: withdrawal,
    seller_id: seller,
    amount: Number(amount),
    currency: "EUR",
    destination_id: "d-1",
  };
  return { ...outside, sealed: await seal(jwk, { ...outside, shop_id: shop, event_id: eventId, password }) };
}

// Request a seller's balances; `available` can be withdrawn.
/** @returns {import("./events/balance.requested.js").BalanceRequested["data"]} */
function balanceRequested(seller) {
  return { request_id: randomUUID(), seller_id: seller };
}

// Request an order's status: when its parts are released (`release_at`), and `why` it waits.
/** @returns {import("./events/order.status_requested.js").OrderStatusRequested["data"]} */
function orderStatusRequested(order) {
  return { request_id: randomUUID(), order_id: order };
}

// Store every event. A real shop uses a database and deduplicates by event id.
function keep(shop, events) {
  appendFileSync(`${shop}.events.jsonl`, events.map((event) => JSON.stringify(event) + "\n").join(""));
}

// Read the shop's events until our reply arrives; store each before acknowledging it.
function answerTo(channel, shop, eventId, jwks) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("no answer")), ANSWER_SECONDS * 1000);
    channel.consume(`events.${shop}`, (message) => {
      if (!isSigned(jwks, message)) {
        reject(new Error("a message is not signed by Holdfast"));
        return;
      }
      const content = JSON.parse(message.content.toString());
      const events = Array.isArray(content) ? content : [content]; // a batch, or one event
      keep(shop, events);
      channel.ack(message);
      for (const event of events) {
        if (event.data.event_id === eventId || event.data.asked_again_by === eventId) {
          clearTimeout(timer);
          resolve(event);
        }
      }
    });
  });
}

async function main(given) {
  const [command, shop, ...rest] = given;
  if (!shop) throw new Error(USAGE);
  if (command === "keygen") {
    console.log(keygen(shop));
    return 0;
  }
  const jwks = JSON.parse(readFileSync("holdfast-keys.json", "utf8")).keys;
  const sealing = jwks.find((jwk) => jwk.use === "enc");
  const key = privateKey(`${shop}.key`);
  const id = randomUUID();
  const asked = {
    pay: () => ["order.paid", orderPaid(shop, rest[0])],
    enrol: async () => ["seller.enrolled", await sellerEnrolled(shop, id, sealing, rest[0], rest[1])],
    withdraw: async () => ["withdrawal.requested", await withdrawalRequested(shop, id, sealing, rest[0], rest[1], rest[2], rest[3])],
    balance: () => ["balance.requested", balanceRequested(rest[0])],
    status: () => ["order.status_requested", orderStatusRequested(rest[0])],
  };
  if (!asked[command]) throw new Error(USAGE);
  const [type, data] = await asked[command]();
  const url = process.env.SHOP_BROKER_URL || process.env.HOLDFAST_BROKER_URL;
  if (!url) throw new Error("no broker: set SHOP_BROKER_URL, or run `make up` and then `. .local/env`");
  const connection = await amqp.connect(url);
  try {
    const channel = await connection.createConfirmChannel();
    channel.on("error", () => {}); // the pending channel call is rejected with the same error
    await channel.checkQueue(`events.${shop}`); // check before publishing: without a queue no reply can arrive
    await publish(channel, key, {
      specversion: "1.0",
      id,
      source: `/shops/${shop}`,
      type,
      time: new Date().toISOString(),
      datacontenttype: "application/json",
      data,
    });
    const answer = await answerTo(channel, shop, id, jwks);
    console.log(JSON.stringify(answer, null, 2));
    return answer.type.endsWith(".rejected") ? 1 : 0;
  } finally {
    await connection.close();
  }
}

process.exitCode = await main(process.argv.slice(2)).catch((error) => {
  console.error(error.message);
  return 1;
});
