// The first enrolment, and the seller's bank accounts.

import { accountForm } from "../account_form.js";
import { form, newPasswordFields, passwordField, passwordOwner } from "../forms.js";
import { go, href } from "../navigation.js";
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
import { day, moment, t } from "../words.js";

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
  const password = newPasswordFields();
  async function submit(destination, fields) {
    await sendEnrolment(overview, destination, password.read(), fields);
    go(href("/"), notice("good", t("enrol.done")));
  }
  const content = section(
    t("password.label"),
    hint(t("enrol.password_help")),
    h("div.stack", {}, passwordOwner(overview), password.elements),
  );
  const steps = await accountForm(overview, { content, label: t("enrol.submit"), submit });
  const footnote = h("p.hint.footnote", {}, t("password.private", { shop: overview.shop.name }));
  return { ...screen, body: [steps, footnote] };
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
  const password = passwordField(t("password.label"));
  async function submit(destination, fields) {
    await sendEnrolment(overview, destination, password.read(), { ...fields, password });
    go(href("/accounts"), notice("good", t("accounts.was_added")));
  }
  const content = [passwordOwner(overview), password.element, notice("info", t("accounts.add_effects"))];
  return { ...screen, body: await accountForm(overview, { content, label: t("accounts.add"), submit }) };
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
