// Reads amounts and account numbers as people type or paste them, and writes amounts without rounding.

const MAX_AMOUNT_MINOR = 10n ** 15n;
const WHOLE = /^(?:\d*|[1-9]\d{0,2}([ ',.])\d{3}(?:\1\d{3})*|[1-9]\d?(?:,\d{2})+,\d{3})$/;

function readWith(mark, text, digits) {
  const [whole, fraction = "", ...more] = text.split(mark);
  if (more.length || !WHOLE.test(whole) || !/^\d*$/.test(fraction) || fraction.length > digits) return null;
  const minor = BigInt(whole.replace(/\D/g, "") + fraction.padEnd(digits, "0"));
  return minor > 0n && minor <= MAX_AMOUNT_MINOR ? Number(minor) : null;
}

/**
 * Return a positive amount in minor units, or null. `decimalMark` is that of the seller's locale.
 *
 * The other mark is accepted where it can mean only one thing. In English "12,5" is 12.50, but "1.234" euros
 * is refused: it may be a slip for 1.23, and must not become 1,234.
 */
export function parseAmount(typed, { currency, digits }, decimalMark) {
  const unit = `(?:${currency}|(?:[A-Z]{1,2})?\\p{Sc}|元)`;
  const text = typed
    .normalize("NFKC")
    .replaceAll("。", ".")
    .replaceAll("’", "'")
    .trim()
    .replace(new RegExp(`^${unit} *| *${unit}$`, "iu"), "")
    .replace(/(\d)[.,][-–—]{1,2}$/, "$1");
  const local = readWith(decimalMark, text, digits);
  if (local !== null || /^\d+[.,]\d{3}$/.test(text)) return local;
  return readWith(decimalMark === "." ? "," : ".", text, digits);
}

/** Return minor units as a decimal number in text: 1250 with 2 digits is "12.50". */
export function decimalText(minor, digits) {
  const text = String(BigInt(Math.abs(minor))).padStart(digits + 1, "0");
  return (minor < 0 ? "-" : "") + (digits ? `${text.slice(0, -digits)}.${text.slice(-digits)}` : text);
}

/** Remove the spaces and invisible characters that come with a pasted number. */
export const compact = (typed) => typed.normalize("NFKC").replace(/[\s\p{Cf}]/gu, "");

/** Return an IBAN without spaces, or null if its check digits are wrong. */
export function parseIban(typed) {
  const iban = compact(typed)
    .toUpperCase()
    .replace(/^IBAN:?|[-.]/g, "");
  if (!/^[A-Z]{2}\d{2}[A-Z\d]{11,30}$/.test(iban)) return null;
  const digits = [...(iban.slice(4) + iban.slice(0, 4))].map((one) => parseInt(one, 36)).join("");
  return BigInt(digits) % 97n === 1n ? iban : null;
}
