// The passkey: an enrolled seller's first one, its date, and its replacement.

import { form, NextStep, passwordField, passwordOwner } from "../forms.js";
import { findUnansweredRequest, guardedRequest } from "../guarded_request.js";
import { go, href } from "../navigation.js";
import { button, emblem, h, hint, list, notice, row, section } from "../parts.js";
import { findDeviceObstacle, findMissingGuardedStep, findStrandedPasskey, lostLink } from "../passkey_notices.js";
import { findMissingStep, mustEnrol, requireAccepted } from "../requests.js";
import { day, t } from "../words.js";
import { accountRow } from "./accounts.js";

const describe = ({ id, set_at }) => (id ? t("passkey.since", { date: day(set_at) }) : t("passkey.none"));

/** The way to the passkey, if the seller has or may have one. */
export function passkeyRow(overview) {
  const { passkey } = overview;
  if (!passkey || mustEnrol(overview) || overview.password.is_erased) return null;
  return row({
    lead: emblem("key", passkey.id ? "plain" : "wait"),
    title: t("passkey.title"),
    detail: describe(passkey),
    address: href("/passkey"),
  });
}

async function sendRegistration(request, overview, password) {
  const answer = await request.send(() => ({ secret: { password: password.read() } }), { registers: true });
  await requireAccepted(answer, overview, { fields: { password } });
}

async function setUpPasskey(overview) {
  const screen = { title: t("passkey.set_up"), back: href("/settings") };
  const explanation = h("p", {}, t("passkey.explanation"));
  const finish = () => go(href("/accounts"), notice("good", t("passkey.done")));
  const missing =
    (await findMissingStep(overview)) ??
    findUnansweredRequest("seller.passkey_set", overview, finish) ??
    findDeviceObstacle(overview);
  if (missing) return { ...screen, body: [explanation, missing] };
  const request = await guardedRequest("seller.passkey_set", overview);
  const password = passwordField(t("password.label"));
  async function submit() {
    await sendRegistration(request, overview, password);
    finish();
  }
  const rows = overview.accounts.map((one) => accountRow(one, overview, "passkey"));
  const body = [
    explanation,
    rows.length > 0 && section(t("passkey.accounts"), hint(t("passkey.accounts_help")), list(rows)),
    form([passwordOwner(overview), password.element], t("passkey.create"), submit),
  ];
  return { ...screen, body };
}

export async function showPasskey(overview) {
  const { passkey } = overview;
  if (!passkey) return { redirect: href("/settings") };
  if (!passkey.id) return setUpPasskey(overview);
  const stranded = findStrandedPasskey(overview);
  const body = [
    h("div.summary", {}, emblem("key", stranded ? "bad" : "good"), h("p.headline", {}, describe(passkey))),
    stranded ?? [
      h("p", {}, t("passkey.explanation")),
      hint(t("passkey.scope")),
      button(t("passkey.replace"), href("/passkey/replace"), "secondary"),
      lostLink(),
    ],
  ];
  return { title: t("passkey.title"), back: href("/settings"), body };
}

export async function replacePasskey(overview) {
  if (!overview.passkey?.id) return { redirect: href("/passkey") };
  const screen = { title: t("passkey.replace"), back: href("/passkey") };
  const finish = () => go(href("/passkey"), notice("good", t("passkey.replaced")));
  const missing =
    (await findMissingGuardedStep(overview)) ?? findUnansweredRequest("seller.passkey_set", overview, finish);
  if (missing) return { ...screen, body: missing };
  const request = await guardedRequest("seller.passkey_set", overview);
  const password = passwordField(t("password.label"));
  // A password manager that keeps one passkey for each login offers to overwrite the one that must approve.
  const warning = notice("warn", t("passkey.keep_current"));
  // Each of the two prompts has its own tap: browsers may demand that, and it says which passkey is meant.
  async function submit() {
    if (!request.hasNewPasskey()) {
      password.read();
      await request.register();
      warning.hidden = true;
      throw new NextStep(t("passkey.created"));
    }
    await sendRegistration(request, overview, password).catch((error) => {
      // After a rejection the form starts again, with another new passkey.
      warning.hidden = request.hasNewPasskey();
      throw error;
    });
    finish();
  }
  const label = () => t(request.hasNewPasskey() ? "passkey.approve" : "passkey.create_new");
  const steps = ["passkey.step_create", "passkey.step_approve"].map((key) => h("li", {}, t(key)));
  const content = [h("ol.card.steps", {}, steps), passwordOwner(overview), password.element, warning];
  return { ...screen, body: [form(content, label, submit), lostLink()] };
}
