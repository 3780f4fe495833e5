// The device's two passkey prompts. Each returns the parts that the payout worker verifies, joined by dots.
//
// Some browsers allow one prompt for each tap, and only straight after it. So the challenge is given ready-made,
// and nothing is awaited before the prompt.

import { NextStep, Refusal } from "./forms.js";
import { base64url, fromBase64url, utf8 } from "./seal.js";
import { formatDate, t } from "./words.js";

// COSE's numbers for ES256, EdDSA and RS256.
const ALGORITHMS = [-7, -8, -257];
// The password is the other factor, so a key without a PIN will do. The time suffices to fetch another phone.
const COMMON = { userVerification: "preferred", timeout: 300_000 };
const FAILURES = { NotSupportedError: "passkey.unsupported", SecurityError: "passkey.bad_address" };
// A prompt that fails sooner was never shown: a person takes longer to read and dismiss one.
const AT_ONCE_MS = 1_000;
// Some providers refuse a longer name, though WebAuthn tells them to shorten it.
const MAX_NAME_BYTES = 64;
// CBOR: the key "authData", and what precedes it in {"fmt": "none", "attStmt": {}, "authData": ...}.
const AUTH_DATA = "\x68authData";
const NO_ATTESTATION = "\xa3\x63fmt\x64none\x67attStmt\xa0";

export const hasPasskeys = () => Boolean(globalThis.PublicKeyCredential && navigator.credentials);
export const challengeOf = (text) => crypto.subtle.digest("SHA-256", utf8(text));
const joined = (...parts) => parts.map(base64url).join(".");

/** `dismissed` and `unopened` name the texts for a prompt that fails after a while, and at once. */
async function prompt(method, publicKey, shop, { dismissed, unopened, isLate = false }) {
  // A prompt that outlived its screen would send a request that the seller has abandoned.
  const controller = new AbortController();
  const abort = () => controller.abort();
  addEventListener("hashchange", abort);
  const started = performance.now();
  try {
    return (await navigator.credentials[method]({ publicKey, signal: controller.signal })).response;
  } catch (error) {
    // For privacy, browsers report a cancellation, a time-out, a missing passkey and their own refusal alike.
    const isAtOnce = performance.now() - started < AT_ONCE_MS;
    if (isAtOnce && isLate && error.name === "NotAllowedError") throw new NextStep(t("passkey.tap_again"));
    throw new Refusal(t(FAILURES[error.name] ?? (isAtOnce ? unopened : dismissed), { shop: shop.name }));
  } finally {
    removeEventListener("hashchange", abort);
  }
}

/** Name a new passkey. Its time tells it from replaced and refused ones in the device's list, so it stays whole. */
function nameOf({ shop, seller_id }) {
  const time = formatDate(Date.now(), { dateStyle: "short", timeStyle: "medium" });
  const size = (text) => utf8(text).length;
  const shorten = (text) => `${[...text.replace(/…$/, "")].slice(0, -1).join("")}…`;
  let [seller, market] = [seller_id, shop.name];
  const name = () => `${seller} (${market}) ${time}`;
  while (size(name()) > MAX_NAME_BYTES && Math.max(size(seller), size(market)) > size("…")) {
    if (size(seller) > size(market)) seller = shorten(seller);
    else market = shorten(market);
  }
  return name();
}

/**
 * Remove the attestation statement, as most browsers do when none is asked for.
 *
 * Holdfast does not read it, and with a TPM's certificates the registration would exceed its limit.
 */
function withoutAttestation(attestationObject) {
  const cbor = String.fromCharCode(...new Uint8Array(attestationObject));
  const start = cbor.indexOf(AUTH_DATA);
  const head = start + AUTH_DATA.length;
  const [type, first, second] = new Uint8Array(attestationObject).slice(head);
  // A byte string whose length takes one byte, or two.
  const size = { 0x58: 2 + first, 0x59: 3 + first * 256 + second }[type];
  if (start < 0 || !size) return attestationObject;
  return Uint8Array.from(NO_ATTESTATION + cbor.slice(start, head + size), (one) => one.charCodeAt(0));
}

export async function createPasskey(challenge, overview) {
  const { shop } = overview;
  const name = nameOf(overview);
  // No `excludeCredentials`: it would forbid a replacement within one password manager.
  const options = {
    challenge,
    // The id is the default, which some providers do not apply.
    rp: { id: location.hostname, name: shop.name },
    // With the same handle, the device would overwrite the passkey that has yet to approve this one.
    user: { id: crypto.getRandomValues(new Uint8Array(32)), name, displayName: name },
    pubKeyCredParams: ALGORITHMS.map((alg) => ({ type: "public-key", alg })),
    authenticatorSelection: { residentKey: "preferred", userVerification: COMMON.userVerification },
    attestation: "none",
    timeout: COMMON.timeout,
  };
  const failures = { dismissed: "passkey.not_created", unopened: "passkey.no_prompt_to_create" };
  const made = await prompt("create", options, shop, failures);
  return joined(made.clientDataJSON, withoutAttestation(made.attestationObject));
}

/** `isLate` says that the page has waited for something since the tap. */
export async function signWithPasskey(challenge, { shop, passkey }, { isLate }) {
  // Without `transports` the browser also offers other devices, such as the seller's previous phone.
  const allowCredentials = [{ type: "public-key", id: fromBase64url(passkey.id) }];
  const options = { ...COMMON, challenge, rpId: location.hostname, allowCredentials };
  const failures = { dismissed: "passkey.not_confirmed", unopened: "passkey.no_prompt_to_confirm", isLate };
  const signed = await prompt("get", options, shop, failures);
  return joined(signed.authenticatorData, signed.clientDataJSON, signed.signature);
}
