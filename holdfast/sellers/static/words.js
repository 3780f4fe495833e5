// The wording of the chosen language, and amounts and dates in its format.

import { decimalText } from "./parsing.js";

const LANGUAGES = document.documentElement.dataset.languages.split(" ");
const OBVIOUS_YEAR_MS = 100 * 86_400_000;
const languageOf = (tag) => tag.split("-")[0].toLowerCase();

let catalogue = null;
let language = null;
// The locale of words that the browser supplies, such as countries' names, and that of amounts and dates.
export let wordLocale = "en";
export let locale = "en";

function isFormattable(tag) {
  try {
    return Intl.NumberFormat.supportedLocalesOf(tag).length > 0;
  } catch {
    return false;
  }
}

/**
 * Use the link's locale; without one, the browser's. A language with no catalogue gets English words, and keeps
 * its formats.
 */
export async function chooseLanguage(wanted) {
  const tags = wanted ? [wanted.replaceAll("_", "-")] : navigator.languages;
  const chosen = tags.map(languageOf).find((one) => LANGUAGES.includes(one)) ?? "en";
  if (chosen !== language) {
    const response = await fetch(`/static/locales/${chosen}.json`);
    catalogue = await response.json();
    language = chosen;
  }
  const own = catalogue["language.tag"];
  // A region, as in de-CH, refines the formats, unless it would change the catalogue's script.
  const script = (tag) => new Intl.Locale(tag).maximize().script;
  const fits = (tag) =>
    tag.includes("-") && languageOf(tag) === chosen && isFormattable(tag) && script(tag) === script(own);
  wordLocale = [...tags, ...navigator.languages].find(fits) ?? own;
  const isUntranslated = isFormattable(tags[0]) && languageOf(tags[0]) !== chosen;
  // The forms read only Latin digits, and statements follow Gregorian months.
  const readable = { numberingSystem: "latn", calendar: "gregory" };
  locale = String(new Intl.Locale(isUntranslated ? tags[0] : wordLocale, readable));
  document.documentElement.lang = own;
}

export const hasText = (key) => Object.hasOwn(catalogue, key);

/** Return a text of the catalogue, with each {name} filled in. */
export const t = (key, values = {}) => catalogue[key].replace(/\{(\w+)\}/g, (_, name) => values[name]);

/** Join sentences as the language does; empty ones are left out. */
export const sentences = (...texts) =>
  texts.filter(Boolean).reduce((first, second) => t("common.sentences", { first, second }));

const fixed = (digits) => ({ minimumFractionDigits: digits, maximumFractionDigits: digits });

export function money(minor, { currency, digits }, options = {}) {
  const format = new Intl.NumberFormat(locale, { style: "currency", currency, ...fixed(digits), ...options });
  return format.format(decimalText(minor, digits));
}

export const signedMoney = (minor, unit) =>
  money(minor, unit, { signDisplay: "exceptZero" }).replace("-", "−");
export const netMoney = (minor, unit) => money(minor, unit).replace("-", "−");
export const plainAmount = (minor, { digits }) =>
  new Intl.NumberFormat(locale, fixed(digits)).format(decimalText(minor, digits));
export const decimalMark = () => (new Intl.NumberFormat(locale).format(0.5).includes(",") ? "," : ".");

export const listed = (names) => new Intl.ListFormat(wordLocale).format(names);

export const formatDate = (at, options) => new Intl.DateTimeFormat(locale, options).format(new Date(at));
const DAY = { year: "numeric", month: "short", day: "numeric" };
export const day = (at) => formatDate(at, DAY);

/** A date and time that stay on one line; the year is left out where nobody could mistake it. */
export function moment(at) {
  const year = Math.abs(new Date(at) - Date.now()) < OBVIOUS_YEAR_MS ? undefined : DAY.year;
  return formatDate(at, { ...DAY, year, hour: "numeric", minute: "2-digit" }).replaceAll(" ", "\u00a0");
}
