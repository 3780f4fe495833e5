// The first enrolment, and the seller's bank accounts.

import { accountForm } from "../account_form.js";
import { addedLine, form, newPasswordFields, passwordField, passwordOwner } from "../forms.js";
import { findUnansweredRequest, guardedRequest } from "../guarded_request.js";
import { go, href } from "../navigation.js";
import {
  button,
  distinctAccountName,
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
import { findDeviceObstacle, findMissingGuardedStep, signingHint } from "../passkey_notices.js";
import { findObstacle, mustEnrol, requireAccepted } from "../requests.js";
import { day, moment, t } from "../words.js";

const enrolmentOf = (destination, password) => (id) => ({ secret: { destination_id: id, destination, password } });

export async function enrol(overview) {
  if (!mustEnrol(overview)) return { redirect: href("/accounts") };
  const screen = { title: t("enrol.title"), back: href("/") };
  const finish = () => go(href("/"), notice("good", t("enrol.done")));
  const obstacle = (await findObstacle(overview)) ?? findUnansweredRequest("seller.enrolled", overview, finish);
  if (obstacle) return { ...screen, body: obstacle };
  const registers = Boolean(overview.passkey);
  const unable = registers && findDeviceObstacle(overview);
  if (unable) return { ...screen, body: [notice("info", t("passkey.needed", { shop: overview.shop.name })), unable] };
  const request = await guardedRequest("seller.enrolled", overview);
  const password = newPasswordFields();
  async function submit(destination, fields) {
    const answer = await request.send(enrolmentOf(destination, password.read()), { registers });
    await requireAccepted(answer, overview, { fields });
    finish();
  }
  const content = [
    section(
      t("password.label"),
      hint(t("enrol.password_help")),
      h("div.stack", {}, passwordOwner(overview), password.elements),
    ),
    registers && section(t("passkey.title"), hint(t("passkey.explanation")), hint(t("passkey.will_create"))),
  ];
  const steps = await accountForm(overview, { content, label: t("enrol.submit"), submit });
  const footnote = h("p.hint.footnote", {}, t("password.private", { shop: overview.shop.name }));
  return { ...screen, body: [steps, footnote] };
}

function describeState({ is_closed, is_by_operators, is_failing, cooling_until }) {
  if (is_closed) return t("accounts.closed");
  if (is_by_operators) return t("accounts.by_operators");
  if (is_failing) return t("accounts.failing");
  return cooling_until && t("accounts.cooling", { until: moment(cooling_until) });
}

function describeAccount(account, overview) {
  const lines = [describeState(account), addedLine(account, overview)];
  return lines.some(Boolean) ? lines : t("accounts.added", { date: day(account.added_at) });
}

/** With `from` "passkey", a removal leads back to that screen. */
export function accountRow(account, overview, from) {
  const name = distinctAccountName(account, overview);
  const remove = {
    href: href("/accounts/remove", { id: account.id, from }),
    "aria-label": t("accounts.remove_named", { account: name }),
  };
  return row({
    lead: emblem("bank"),
    title: name,
    detail: describeAccount(account, overview),
    value: h("a.action", remove, t("accounts.remove")),
  });
}

export async function showAccounts(overview) {
  if (mustEnrol(overview)) return { redirect: href("/enrol") };
  const accounts = overview.accounts.length
    ? list(overview.accounts.map((one) => accountRow(one, overview)))
    : empty("bank", t("accounts.none"), t("accounts.needed"));
  const add = button([icon("plus"), t("accounts.add")], href("/accounts/add"), "secondary");
  return { title: t("accounts.title"), back: href("/settings"), body: [accounts, add] };
}

export async function addAccount(overview) {
  const screen = { title: t("accounts.add"), back: href("/accounts") };
  const finish = () => go(href("/accounts"), notice("good", t("accounts.was_added")));
  const missing =
    (await findMissingGuardedStep(overview, { addsAccount: true })) ??
    findUnansweredRequest("seller.enrolled", overview, finish);
  if (missing) return { ...screen, body: missing };
  const request = await guardedRequest("seller.enrolled", overview);
  const password = passwordField(t("password.label"));
  async function submit(destination, fields, warnings) {
    const answer = await request.send(enrolmentOf(destination, password.read()), { warnings });
    await requireAccepted(answer, overview, { fields: { ...fields, password } });
    finish();
  }
  const effects = notice("info", t("accounts.add_effects"));
  const content = [passwordOwner(overview), password.element, effects, signingHint(overview)];
  return { ...screen, body: await accountForm(overview, { content, label: t("accounts.add"), submit }) };
}

export async function removeAccount(overview, { id, from }) {
  const account = overview.accounts.find((one) => one.id === id);
  if (!account) return { redirect: href("/accounts") };
  const screen = { title: t("accounts.remove_title"), back: href(from === "passkey" ? "/passkey" : "/accounts") };
  const missing = await findMissingGuardedStep(overview);
  if (missing) return { ...screen, body: missing };
  const request = await guardedRequest("seller.destination_removed", overview);
  const password = passwordField(t("password.label"));
  async function submit() {
    const answer = await request.send(() => ({ data: { destination_id: id }, secret: { password: password.read() } }));
    await requireAccepted(answer, overview, { fields: { password } });
    go(screen.back, notice("good", t("accounts.was_removed")));
  }
  const content = [passwordOwner(overview), password.element, signingHint(overview)];
  const body = [
    facts([t("enrol.account"), [distinctAccountName(account, overview), addedLine(account, overview)]]),
    notice("info", t("accounts.remove_effects")),
    form(content, t("accounts.remove_title"), submit, "danger"),
  ];
  return { ...screen, body };
}
