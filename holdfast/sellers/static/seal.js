// Encrypts a request to Holdfast's public key as a compact JWE: ECDH-ES on X25519, then A256GCM (RFC 7518).

const CURVE = { name: "X25519" };
const ENCRYPTION = "A256GCM";
const TAG_BYTES = 16;

export const utf8 = (text) => new TextEncoder().encode(text);
const uint32 = (value) => [24, 16, 8, 0].map((shift) => (value >>> shift) & 255);

export function base64url(bytes) {
  const encoded = btoa(String.fromCharCode(...new Uint8Array(bytes)));
  return encoded.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

export const fromBase64url = (text) =>
  Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (one) => one.charCodeAt(0));

const generatePair = () => crypto.subtle.generateKey(CURVE, true, ["deriveBits"]);
// For Safari before 17 and Chromium before 133. Other browsers never load it.
const loadLibrary = () => import("./vendor/x25519.js");

/** Whether this browser has WebCrypto, and X25519 from there or from the library. */
export async function canSeal() {
  try {
    return Boolean(await generatePair().catch(loadLibrary));
  } catch {
    return false;
  }
}

async function agreeNatively(recipient) {
  const theirs = await crypto.subtle.importKey("raw", recipient, CURVE, false, []);
  const own = await generatePair();
  return {
    secret: await crypto.subtle.deriveBits({ ...CURVE, public: theirs }, own.privateKey, 256),
    publicKey: await crypto.subtle.exportKey("raw", own.publicKey),
  };
}

async function agreeWithLibrary(recipient) {
  const { x25519 } = await loadLibrary();
  const { secretKey, publicKey } = x25519.keygen();
  return { secret: x25519.getSharedSecret(secretKey, recipient), publicKey };
}

/** The Concat KDF of RFC 7518, section 4.6.2: one round, without party information. */
async function deriveKey(secret) {
  const algorithm = [...uint32(ENCRYPTION.length), ...utf8(ENCRYPTION)];
  const input = [
    ...uint32(1),
    ...new Uint8Array(secret),
    ...algorithm,
    ...uint32(0),
    ...uint32(0),
    ...uint32(256),
  ];
  const digest = await crypto.subtle.digest("SHA-256", Uint8Array.from(input));
  return crypto.subtle.importKey("raw", digest, "AES-GCM", false, ["encrypt"]);
}

export async function seal(content, { kty, crv, x, kid }) {
  const recipient = fromBase64url(x);
  const { secret, publicKey } = await agreeNatively(recipient).catch(() => agreeWithLibrary(recipient));
  const key = await deriveKey(secret);
  const epk = { kty, crv, x: base64url(publicKey) };
  const header = base64url(utf8(JSON.stringify({ alg: "ECDH-ES", enc: ENCRYPTION, kid, epk })));
  const iv = crypto.getRandomValues(new Uint8Array(12));
  const cipher = { name: "AES-GCM", iv, additionalData: utf8(header) };
  const encrypted = await crypto.subtle.encrypt(cipher, key, utf8(JSON.stringify(content)));
  const parts = [iv, encrypted.slice(0, -TAG_BYTES), encrypted.slice(-TAG_BYTES)];
  return [header, "", ...parts.map(base64url)].join(".");
}
