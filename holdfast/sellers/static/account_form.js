// The form for a bank account, in two steps: its details, and their confirmation.

import {
  FORMATS,
  isBic,
  joinBranch,
  Mistake,
  readAccountNumber,
  readBankCode,
  readBic,
  readBicIn,
  readIban,
  requireLatin,
} from "./account_numbers.js";
import { form, radios, Refusal, selectField, textField } from "./forms.js";
import { formWarnings, requireCurrent } from "./outdated.js";
import { facts, h, hint, notice, section } from "./parts.js";
import { read } from "./session.js";
import { t, wordLocale } from "./words.js";

// Where these currencies are at home, sellers know their account by its national number.
const HOMES = {
  AUD: "AU",
  CAD: "CA",
  CNY: "CN",
  GBP: "GB",
  HKD: "HK",
  INR: "IN",
  JPY: "JP",
  NZD: "NZ",
  SGD: "SG",
  USD: "US",
};
const ADDRESS = { street: 70, building_number: 16, postal_code: 16, town: 35, region: 35 };
const MAX_NAME = 140;
const NUMBER = { autocapitalize: "characters", autocorrect: "off" };

const countryName = (code) => new Intl.DisplayNames(wordLocale, { type: "region" }).of(code);
const allCountries = () => document.documentElement.dataset.countries.split(" ");
const textOf = (field) => field.control.value.replace(/\s+/g, " ").trim() || undefined;

function countryField(label, codes, chosen) {
  const countries = codes.map((code) => [code, countryName(code)]);
  countries.sort(([, one], [, other]) => one.localeCompare(other, wordLocale));
  return selectField(label, [["", t("account.choose")], ...countries], chosen);
}

/** Return a field's text as `parse` reads it, and show a `Mistake` at that field. */
function required(field, parse = (text) => text) {
  if (!textOf(field)) throw new Refusal(t("field.missing"), field);
  try {
    return parse(textOf(field));
  } catch (error) {
    throw error instanceof Mistake ? new Refusal(t(error.key, error.values), field) : error;
  }
}

const optional = (field, parse) => textOf(field) && required(field, parse);

/** What the bank can pay in the seller's currencies. Where that is not known, every account is offered. */
function reachFor({ balances }, reach) {
  const known = Object.keys(reach?.currencies ?? {});
  const own = known.filter((currency) => balances.some((one) => one.currency === currency));
  const currencies = (type, country) =>
    (own.length ? own : known).filter((one) => country in reach.currencies[one][type]);
  return {
    currencies,
    pays: (type, country) => !reach || currencies(type, country).length > 0,
    needsAddress: (type, country) =>
      currencies(type, country).some((one) => reach.currencies[one][type][country]),
  };
}

function ibanFields(rules, reach, shop) {
  const fields = { iban: textField("IBAN", NUMBER), bic: textField("BIC", NUMBER) };
  function readPayable(text) {
    const iban = readIban(text, rules.iban_lengths);
    if (reach.pays("iban", iban.slice(0, 2))) return iban;
    throw new Mistake("account.unreachable", { country: countryName(iban.slice(0, 2)), shop: shop.name });
  }
  return { fields, read: () => ({ iban: required(fields.iban, readPayable), bic: optional(fields.bic, readBic) }) };
}

const codeLabel = (country) => t(FORMATS[country] ? `account.code.${country}` : "account.bank_code");

function nationalFields(rules, countries, home) {
  const types = ["checking", "savings"].map((type) => [type, t(`account.${type}`)]);
  const fields = {
    country: countryField(t("account.country"), countries, home),
    bank_code: textField("", NUMBER),
    branch: textField("", { inputmode: "numeric" }),
    account_number: textField(t("account.number"), NUMBER),
    account_type: selectField(t("account.type"), [["", t("account.choose")], ...types], ""),
  };
  const { country, bank_code, branch, account_number, account_type } = fields;
  const takesNational = (code) => !rules.reach || rules.clearing_countries.includes(code);
  function update() {
    const code = country.control.value;
    const format = FORMATS[code];
    bank_code.element.querySelector("label").textContent = format?.includesCode ? "BIC" : codeLabel(code);
    const otherHelp = takesNational(code) ? "account.bank_code_help" : "account.bic_help";
    bank_code.helper.textContent = format?.code
      ? t("account.code_help", { digits: format.code })
      : t(format ? "account.ifsc_help" : otherHelp);
    if (format?.includesCode) bank_code.helper.textContent = t("account.bic_optional");
    account_number.helper.textContent = format?.hasHelp ? t(`account.number_help.${code}`) : "";
    branch.element.hidden = !format?.branch || isBic(bank_code.control.value, code);
    if (format?.branch) branch.element.querySelector("label").textContent = t(`account.branch.${code}`);
    account_number.control.inputMode = format && !format.hasLetters ? "numeric" : "text";
    account_type.element.hidden = !format?.hasType;
  }
  const element = h(
    "div.stack",
    { oninput: update },
    Object.values(fields).map((field) => field.element),
  );
  country.control.addEventListener("input", () => Object.values(fields).forEach((one) => one.setError("")));
  update();
  function readOneNumber(code) {
    const bic = optional(bank_code, (text) => readBicIn(text, code));
    const number = required(account_number, (text) => readAccountNumber(text, code, rules.iban_lengths));
    const digits = bic ? 0 : FORMATS[code].code;
    return { country: code, bank_code: bic ?? number.slice(0, digits), account_number: number.slice(digits) };
  }
  function readNumbers() {
    const code = required(country);
    if (FORMATS[code]?.includesCode) return readOneNumber(code);
    const bank = required(bank_code, (text) => readBankCode(text, code, takesNational(code)));
    // A BIC names no branch, so the number beside it may begin with the branch's code.
    const national = isBic(bank, code) ? undefined : code;
    return {
      country: code,
      bank_code: branch.element.hidden ? bank : required(branch, (text) => joinBranch(bank, text, code)),
      account_number: required(account_number, (text) => readAccountNumber(text, national, rules.iban_lengths)),
      account_type: account_type.element.hidden ? undefined : textOf(account_type),
    };
  }
  return { fields, element, read: readNumbers };
}

function addressFields(readText) {
  const lines = Object.entries(ADDRESS).map(([name, maxlength]) => [
    name,
    textField(t(`address.${name}`), { maxlength }),
  ]);
  const fields = Object.fromEntries(lines);
  const country = countryField(t("address.country"), allCountries(), "");
  function readAddress(isNeeded) {
    if (isNeeded && !textOf(fields.town)) throw new Refusal(t("account.needs_address"), fields.town);
    const given = lines.map(([name, field]) => [name, optional(field, readText)]);
    if (!given.some(([, text]) => text)) return undefined;
    return { ...Object.fromEntries(given), town: required(fields.town), country: required(country) };
  }
  return { fields, elements: [...lines.map(([, field]) => field.element), country.element], read: readAddress };
}

const countryOf = (destination) => destination.country ?? destination.iban.slice(0, 2);

/** The fields of a destination; `fields` has them by their names in the sealed content. */
function accountFields(overview, rules, reach) {
  const countries = allCountries().filter((code) => reach.pays("bank_account", code));
  const home = countries.find((code) => code === HOMES[overview.balances[0]?.currency]);
  const readText = rules.reach?.needs_latin ? requireLatin : undefined;
  const holder = textField(
    t("account.holder"),
    { autocomplete: "name", maxlength: rules.reach?.max_name ?? MAX_NAME },
    { help: t(readText ? "account.holder_latin_help" : "account.holder_help") },
  );
  const kinds = [
    ["iban", "IBAN"],
    ["bank_account", t("account.number")],
  ];
  const kind = radios(t("account.kind"), "segments", kinds, home ? "bank_account" : "iban");
  kind.element.hidden = !countries.length;
  const iban = ibanFields(rules, reach, overview.shop);
  const national = nationalFields(rules, countries, home ?? "");
  const address = addressFields(readText);
  const summary = h("summary", {});
  const more = h("div.stack", {}, hint(t("account.more_help")), iban.fields.bic.element, address.elements);
  const details = h("details", {}, summary, more);
  function update() {
    const isIban = kind.read() === "iban";
    iban.fields.iban.element.hidden = iban.fields.bic.element.hidden = !isIban;
    national.element.hidden = isIban;
    const typed = (isIban ? iban.fields.iban : national.fields.country).control.value;
    const needsAddress = reach.needsAddress(kind.read(), typed.trim().slice(0, 2).toUpperCase());
    summary.textContent = t(needsAddress ? "account.address" : "account.more");
    details.open ||= needsAddress;
  }
  const parts = [holder.element, kind.element, iban.fields.iban.element, national.element, details];
  update();
  function readDestination() {
    const type = kind.read();
    const named = { type, holder_name: required(holder, readText) };
    const numbers = (type === "iban" ? iban : national).read();
    return { ...named, ...numbers, address: address.read(reach.needsAddress(type, countryOf(numbers))) };
  }
  return {
    fields: { holder_name: holder, ...iban.fields, ...national.fields, ...address.fields },
    element: h("div.stack", { oninput: update }, parts),
    read: readDestination,
  };
}

const inFours = (number) => number.replace(/(.{4})(?=.)/g, "$1 ");

function describeDestination(destination, reach) {
  const { type, holder_name, iban, bic, bank_code, account_number, account_type, address } = destination;
  const country = countryOf(destination);
  const currencies = reach.currencies(type, country).join(", ");
  const lines = address && [...Object.keys(ADDRESS).map((name) => address[name]), countryName(address.country)];
  return facts(
    [t("account.holder"), holder_name],
    [t("account.country"), countryName(country)],
    bank_code && [isBic(bank_code, country) ? "BIC" : codeLabel(country), bank_code],
    bic && ["BIC", bic],
    [iban ? "IBAN" : t("account.number"), inFours(iban ?? account_number)],
    account_type && [t("account.type"), t(`account.${account_type}`)],
    lines && [t("account.address"), lines.filter((line) => line).join(", ")],
    currencies && [t("account.receives"), currencies],
  );
}

/** The page knows only the ends of the seller's accounts. Adding one again is how its details are corrected. */
function repeatNotice({ iban, country, account_number }, { accounts }) {
  const number = iban ?? `${country} ${account_number}`;
  const known = accounts.find(({ masked }) => {
    const [start, end] = masked.split("…");
    return end && number.startsWith(start) && number.endsWith(end);
  });
  return known && notice("warn", t("accounts.repeated", { account: known.masked }));
}

/**
 * Return both steps. The second shows the account above `content`, and its button `label` calls `submit` with
 * the destination, its fields and the form's warnings. A `Refusal` at one of those fields leads back to the first step.
 */
export async function accountForm(overview, { content, label, submit }) {
  const rules = await read("account-rules");
  const reach = reachFor(overview, rules.reach);
  const account = accountFields(overview, rules, reach);
  const shown = h("div", { tabindex: "-1" });
  let destination;
  const warnings = formWarnings(overview, (latest) => destination && repeatNotice(destination, latest));
  async function review() {
    destination = account.read();
    warnings.show(await requireCurrent(overview));
    const summary = [warnings.element, describeDestination(destination, reach)];
    shown.replaceChildren(section(t("account.check"), summary));
    [first.hidden, second.hidden] = [true, false];
    scrollTo(0, 0);
    shown.focus({ preventScroll: true });
  }
  function edit() {
    [first.hidden, second.hidden] = [false, true];
    first.querySelector("[type=submit]").removeAttribute("aria-disabled");
    account.fields.holder_name.control.focus();
  }
  async function confirm() {
    try {
      await submit(destination, account.fields, warnings);
    } catch (error) {
      if (Object.values(account.fields).includes(error.field)) edit();
      throw error;
    }
  }
  const change = h("button.button.secondary", { type: "button", onclick: edit }, t("account.change"));
  const first = form(account.element, t("common.continue"), review);
  const second = form([shown, change, content], label, confirm);
  second.hidden = true;
  return [first, second];
}
