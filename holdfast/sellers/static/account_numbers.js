// Each country's bank codes and account numbers. Holdfast accepts more from shops; the page is stricter, so that
// a seller learns of a mistake before the first payout.

import { compact, parseIban } from "./parsing.js";

// `code` and `branch` are counts of digits, and `number` the least and most digits of an account number.
// With `hasLetters`, some banks put a few letters in it. With `includesCode`, sellers know one number,
// which begins with the code. With `hasHelp`, a text says which parts to enter.
export const FORMATS = {
  AU: { code: 6, number: [4, 10] },
  CA: { code: 3, branch: 5, prefix: "0", number: [3, 12] },
  CN: { code: 12, number: [8, 32] },
  GB: { code: 6, number: [8, 8] },
  HK: { code: 3, number: [9, 17], hasHelp: true },
  IN: { pattern: /^[A-Z]{4}0[A-Z\d]{6}$/, number: [5, 34], hasLetters: true },
  JP: { code: 4, branch: 3, number: [7, 7] },
  NZ: { code: 6, number: [15, 18], includesCode: true, hasHelp: true },
  US: { code: 9, number: [4, 17], hasLetters: true, hasType: true },
};
const BIC = /^[A-Z]{6}[A-Z2-9][A-NP-Z\d](?:[A-Z\d]{3})?$/;
const IBAN_START = /^[A-Z]{2}\d{2}/;
const MIN_IBAN_LENGTH = 15;
// Swiss and Liechtenstein IBANs whose bank number is from 30000 to 31999. They need a QR-bill's reference.
const QR_IBAN = /^(?:CH|LI)\d{2}3[01]\d{3}/;

/** A wrong entry: the key of the text that says why, and that text's values. */
export class Mistake extends Error {
  constructor(key, values = {}) {
    super(key);
    Object.assign(this, { key, values });
  }
}

const bare = (typed) =>
  compact(typed)
    .toUpperCase()
    .replace(/[\p{Pd}.]/gu, "");

function requireDigits(text, min, max = min) {
  if (!/^\d+$/.test(text)) throw new Mistake("account.only_digits");
  if (text.length >= min && text.length <= max) return text;
  throw new Mistake(min === max ? "account.digits" : "account.digits_between", { min, max, typed: text.length });
}

/** Return an IBAN without spaces. `lengths` has the length of each country's IBANs. */
export function readIban(typed, lengths) {
  const text = bare(typed).replace(/^IBAN:?/, "");
  const length = IBAN_START.test(text) && lengths[text.slice(0, 2)];
  if (!length) throw new Mistake("account.not_iban");
  if (text.length !== length)
    throw new Mistake("account.iban_length", { start: text.slice(0, 2), length, typed: text.length });
  if (!parseIban(text)) throw new Mistake("account.bad_iban");
  if (QR_IBAN.test(text)) throw new Mistake("account.qr_iban");
  return text;
}

export function readBic(typed) {
  if (!BIC.test(bare(typed))) throw new Mistake("account.bad_bic");
  return bare(typed);
}

export const isBic = (typed, country) => BIC.test(bare(typed)) && bare(typed).slice(4, 6) === country;

const hasAbaChecksum = (digits) =>
  [...digits].reduce((sum, digit, at) => sum + digit * [3, 7, 1][at % 3], 0) % 10 === 0;

export function readBicIn(typed, country) {
  if (!isBic(readBic(typed), country)) throw new Mistake("account.foreign_bic");
  return bare(typed);
}

/** Return a bank's BIC or national code. Without `takesNational`, an unlisted country needs the BIC. */
export function readBankCode(typed, country, takesNational) {
  const [text, format] = [bare(typed), FORMATS[country]];
  if (isBic(text, country) || format?.pattern?.test(text)) return text;
  if (BIC.test(text)) throw new Mistake("account.foreign_bic");
  if (format?.pattern) throw new Mistake("account.bad_ifsc");
  if (!format) return takesNational && /^\d+$/.test(text) ? requireDigits(text, 2, 12) : readBic(text);
  if (!/^\d+$/.test(text)) throw new Mistake("account.code_or_bic", { digits: format.code });
  requireDigits(text, format.code);
  if (country === "US" && !hasAbaChecksum(text)) throw new Mistake("account.bad_routing");
  return text;
}

/** Return a bank's and its branch's codes as one, in the form of the country's clearing system. */
export function joinBranch(code, typed, country) {
  const { prefix = "", branch } = FORMATS[country];
  return prefix + code + requireDigits(bare(typed), branch);
}

/** Without a `country`, any national form is accepted. */
export function readAccountNumber(typed, country, ibanLengths) {
  const text = bare(typed).replace(/^IBAN:?/, "");
  if (IBAN_START.test(text) && ibanLengths[text.slice(0, 2)] && text.length >= MIN_IBAN_LENGTH)
    throw new Mistake("account.is_iban");
  const format = FORMATS[country];
  const isMixed = format?.hasLetters && /^\d*(?:[A-Z]\d*){1,4}$/.test(text) && text.length <= format.number[1];
  if (format && !isMixed) return requireDigits(text, ...format.number);
  if (!/^(?=(?:\D*\d){4})[A-Z\d]{4,34}$/.test(text)) throw new Mistake("account.bad_number");
  return text;
}

/** Return a text unless it has letters of another script than Latin, whose reading only its owner knows. */
export function requireLatin(text) {
  if (/[^\P{L}\p{Script=Latin}\u02b9-\u02bc]/u.test(text)) throw new Mistake("account.needs_latin");
  return text;
}
