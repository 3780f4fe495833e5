// The device's two passkey prompts. Each returns the parts that the payout worker verifies, joined by dots.
//
// Some browsers allow one prompt for each tap, and only straight after it. So the challenge is given ready-made,
// and nothing is awaited before the prompt.

import { Refusal } from "./forms.js";
import { base64url, fromBase64url, utf8 } from "./seal.js";
import { formatDate, t } from "./words.js";

// COSE's numbers for ES256, EdDSA and RS256.
const ALGORITHMS = [-7, -8, -257];
// The password is the other factor, so a key without a PIN will do. The time suffices to fetch another phone.
const COMMON = { userVerification: "preferred", timeout: 300_000 };
const FAILURES = { NotSupportedError: "passkey.unsupported", SecurityError: "passkey.bad_address" };

export const hasPasskeys = () => Boolean(globalThis.PublicKeyCredential && navigator.credentials);
export const challengeOf = (text) => crypto.subtle.digest("SHA-256", utf8(text));
const joined = (...parts) => parts.map(base64url).join(".");

async function prompt(method, publicKey, shop, failure) {
  // A prompt that outlived its screen would send a request that the seller has abandoned.
  const controller = new AbortController();
  const abort = () => controller.abort();
  addEventListener("hashchange", abort);
  try {
    return (await navigator.credentials[method]({ publicKey, signal: controller.signal })).response;
  } catch (error) {
    // For privacy, browsers report a cancellation, a time-out and a missing passkey alike.
    throw new Refusal(t(FAILURES[error.name] ?? failure, { shop: shop.name }));
  } finally {
    removeEventListener("hashchange", abort);
  }
}

export async function createPasskey(challenge, { shop, seller_id }) {
  // The time tells it from replaced and refused ones in the device's list.
  const name = `${seller_id} (${shop.name}) ${formatDate(Date.now(), { dateStyle: "short", timeStyle: "medium" })}`;
  const options = {
    challenge,
    rp: { name: shop.name },
    // With the same handle, the device would overwrite the passkey that has yet to approve this one.
    user: { id: crypto.getRandomValues(new Uint8Array(32)), name, displayName: name },
    pubKeyCredParams: ALGORITHMS.map((alg) => ({ type: "public-key", alg })),
    authenticatorSelection: { residentKey: "preferred", userVerification: COMMON.userVerification },
    attestation: "none",
    timeout: COMMON.timeout,
  };
  const made = await prompt("create", options, shop, "passkey.not_created");
  return joined(made.clientDataJSON, made.attestationObject);
}

export async function signWithPasskey(challenge, { shop, passkey }) {
  // Without `transports` the browser also offers other devices, such as the seller's previous phone.
  const allowCredentials = [{ type: "public-key", id: fromBase64url(passkey.id) }];
  const signed = await prompt("get", { ...COMMON, challenge, allowCredentials }, shop, "passkey.not_confirmed");
  return joined(signed.authenticatorData, signed.clientDataJSON, signed.signature);
}
