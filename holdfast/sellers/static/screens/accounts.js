// The first enrolment, and the seller's bank accounts.

import {
  form,
  newPasswordFields,
  passwordField,
  passwordOwner,
  radios,
  Refusal,
  selectField,
  textField,
} from "../forms.js";
import { go, href } from "../navigation.js";
import { compact, parseIban } from "../parsing.js";
import {
  accountName,
  button,
  emblem,
  empty,
  facts,
  h,
  hint,
  icon,
  list,
  notice,
  row,
  section,
} from "../parts.js";
import { findMissingStep, findObstacle, mustEnrol, requireAccepted, send } from "../requests.js";
import { newId } from "../session.js";
import { day, locale, moment, t } from "../words.js";

// Where these currencies are at home, accounts have no IBAN.
const HOMES = {
  AUD: "AU",
  CAD: "CA",
  CNY: "CN",
  HKD: "HK",
  INR: "IN",
  JPY: "JP",
  NZD: "NZ",
  SGD: "SG",
  USD: "US",
};
const ADDRESS = { street: 70, building_number: 16, postal_code: 16, town: 35, region: 35 };

function countryField(label, chosen = "") {
  const names = new Intl.DisplayNames(locale, { type: "region" });
  const countries = document.documentElement.dataset.countries
    .split(" ")
    .map((code) => [code, names.of(code)]);
  countries.sort(([, one], [, other]) => one.localeCompare(other, locale));
  return selectField(label, [["", t("account.choose")], ...countries], chosen);
}

const textOf = (field) => field.control.value.replace(/\s+/g, " ").trim() || undefined;

function required(field) {
  if (!textOf(field)) throw new Refusal(t("field.missing"), field);
  return textOf(field);
}

function addressFields() {
  const lines = Object.entries(ADDRESS).map(([name, maxlength]) => [
    name,
    textField(t(`address.${name}`), { maxlength }),
  ]);
  const fields = Object.fromEntries(lines);
  const country = countryField(t("address.country"));
  function read() {
    const given = lines.map(([name, field]) => [name, textOf(field)]);
    if (!given.some(([, text]) => text)) return undefined;
    return { ...Object.fromEntries(given), town: required(fields.town), country: required(country) };
  }
  return { fields, elements: [...lines.map(([, field]) => field.element), country.element], read };
}

/** The fields of a destination; `fields` has them by their names in the sealed content. */
function accountFields({ balances }) {
  const home = HOMES[balances[0]?.currency];
  const number = { autocapitalize: "characters", autocorrect: "off" };
  const kind = radios(
    t("account.kind"),
    "segments",
    [
      ["iban", "IBAN"],
      ["bank_account", t("account.number")],
    ],
    home ? "bank_account" : "iban",
  );
  const types = ["checking", "savings"].map((type) => [type, t(`account.${type}`)]);
  const address = addressFields();
  const fields = {
    holder_name: textField(
      t("account.holder"),
      { autocomplete: "name", maxlength: "140" },
      { help: t("account.holder_help") },
    ),
    iban: textField("IBAN", number),
    bic: textField("BIC", number),
    country: countryField(t("account.country"), home),
    bank_code: textField(t("account.bank_code"), number, { help: t("account.bank_code_help") }),
    account_number: textField(t("account.number"), number),
    account_type: selectField(t("account.type"), [["", t("account.choose")], ...types], ""),
    ...address.fields,
  };
  const showKind = () => {
    const isIban = kind.read() === "iban";
    for (const name of ["iban", "bic"]) fields[name].element.hidden = !isIban;
    for (const name of ["country", "bank_code", "account_number", "account_type"])
      fields[name].element.hidden = isIban;
  };
  kind.element.addEventListener("change", showKind);
  showKind();

  function readNumbers() {
    if (kind.read() !== "iban") {
      const [country, bank_code, account_number] = [fields.country, fields.bank_code, fields.account_number]
        .map(required)
        .map(compact);
      return { country, bank_code, account_number, account_type: textOf(fields.account_type) };
    }
    const iban = parseIban(required(fields.iban));
    if (!iban) throw new Refusal(t("account.bad_iban"), fields.iban);
    return { iban, bic: compact(fields.bic.control.value) || undefined };
  }
  const elements = (...names) => names.map((name) => fields[name].element);
  const optional = h(
    "div.stack",
    {},
    hint(t("account.more_help")),
    elements("bic", "account_type"),
    address.elements,
  );
  return {
    fields,
    elements: [
      elements("holder_name"),
      kind.element,
      elements("iban", "country", "bank_code", "account_number"),
      h("details", {}, h("summary", {}, t("account.more")), optional),
    ],
    read: () => ({
      type: kind.read(),
      holder_name: required(fields.holder_name),
      ...readNumbers(),
      address: address.read(),
    }),
  };
}

async function sendEnrolment(overview, destination, password, fields) {
  const id = newId();
  const answer = await send(
    { type: "seller.enrolled", id, secret: { destination_id: id, destination, password } },
    overview,
  );
  await requireAccepted(answer, overview, { fields });
}

export async function enrol(overview) {
  if (!mustEnrol(overview)) return { redirect: href("/accounts") };
  const screen = { title: t("enrol.title"), back: href("/") };
  const obstacle = await findObstacle(overview);
  if (obstacle) return { ...screen, body: obstacle };
  const account = accountFields(overview);
  const password = newPasswordFields();
  async function submit() {
    await sendEnrolment(overview, account.read(), password.read(), account.fields);
    go(href("/"), notice("good", t("enrol.done")));
  }
  const content = [
    section(t("enrol.account"), h("div.stack", {}, account.elements)),
    section(
      t("password.label"),
      hint(t("enrol.password_help")),
      h("div.stack", {}, passwordOwner(overview), password.elements),
    ),
  ];
  const footnote = h("p.hint.footnote", {}, t("password.private", { shop: overview.shop.name }));
  return { ...screen, body: [form(content, t("enrol.submit"), submit), footnote] };
}

function describeAccount({ is_closed, is_by_operators, cooling_until, added_at }) {
  if (is_closed) return t("accounts.closed");
  if (is_by_operators) return t("accounts.by_operators");
  if (cooling_until) return t("accounts.cooling", { until: moment(cooling_until) });
  return t("accounts.added", { date: day(added_at) });
}

function accountRow(account) {
  const name = accountName(account.masked);
  const remove = {
    href: href("/accounts/remove", { id: account.id }),
    "aria-label": t("accounts.remove_named", { account: name }),
  };
  return row({
    lead: emblem("bank"),
    title: name,
    detail: describeAccount(account),
    value: h("a.action", remove, t("accounts.remove")),
  });
}

export async function showAccounts(overview) {
  if (mustEnrol(overview)) return { redirect: href("/enrol") };
  const accounts = overview.accounts.length
    ? list(overview.accounts.map(accountRow))
    : empty("bank", t("accounts.none"), t("accounts.needed"));
  const add = button([icon("plus"), t("accounts.add")], href("/accounts/add"), "secondary");
  return { title: t("accounts.title"), back: href("/settings"), body: [accounts, add] };
}

export async function addAccount(overview) {
  const screen = { title: t("accounts.add"), back: href("/accounts") };
  const missing = await findMissingStep(overview);
  if (missing) return { ...screen, body: missing };
  const account = accountFields(overview);
  const password = passwordField(t("password.label"));
  async function submit() {
    await sendEnrolment(overview, account.read(), password.read(), { ...account.fields, password });
    go(href("/accounts"), notice("good", t("accounts.was_added")));
  }
  const content = [
    account.elements,
    passwordOwner(overview),
    password.element,
    notice("info", t("accounts.add_effects")),
  ];
  return { ...screen, body: form(content, t("accounts.add"), submit) };
}

export async function removeAccount(overview, { id }) {
  const account = overview.accounts.find((one) => one.id === id);
  if (!account) return { redirect: href("/accounts") };
  const screen = { title: t("accounts.remove_title"), back: href("/accounts") };
  const missing = await findMissingStep(overview);
  if (missing) return { ...screen, body: missing };
  const password = passwordField(t("password.label"));
  async function submit() {
    const request = {
      type: "seller.destination_removed",
      id: newId(),
      data: { destination_id: id },
      secret: { password: password.read() },
    };
    await requireAccepted(await send(request, overview), overview, { fields: { password } });
    go(href("/accounts"), notice("good", t("accounts.was_removed")));
  }
  const body = [
    facts([t("enrol.account"), accountName(account.masked)]),
    notice("info", t("accounts.remove_effects")),
    form([passwordOwner(overview), password.element], t("accounts.remove_title"), submit, "danger"),
  ];
  return { ...screen, body };
}
