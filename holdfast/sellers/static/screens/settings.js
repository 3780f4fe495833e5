// The settings menu, and the change of password.

import { form, newPasswordFields, passwordField, passwordOwner } from "../forms.js";
import { guardedRequest } from "../guarded_request.js";
import { go, href } from "../navigation.js";
import { accountName, chooseBalance, emblem, h, list, notice, row } from "../parts.js";
import { findMissingGuardedStep, signingHint } from "../passkey_notices.js";
import { forgotLink, mustEnrol, requireAccepted } from "../requests.js";
import { formatDate, t } from "../words.js";
import { setPasswordAfterReset } from "./forgot.js";
import { passkeyRow } from "./passkey.js";
import { scheduleRow } from "./schedule.js";

export async function showSettings(overview, parameters) {
  const entry = (name, title, detail, path) =>
    row({ lead: emblem(name), title, detail, address: href(path) });
  const accounts = overview.accounts.map((one) => accountName(one.masked)).join(" · ") || t("accounts.none");
  const rows = mustEnrol(overview)
    ? entry("bank", t("enrol.title"), t("enrol.needed"), "/enrol")
    : [
        entry("bank", t("accounts.title"), accounts, "/accounts"),
        scheduleRow(overview, chooseBalance(overview, parameters)),
        passkeyRow(overview),
        entry("lock", t("password.change"), t("password.purpose"), "/password"),
        entry("info", t("forgot.title"), t("forgot.purpose"), "/forgot"),
      ];
  const time = formatDate(Date.now() + overview.seconds_left * 1000, { timeStyle: "short" });
  const footnote = h("p.hint.footnote", {}, t("settings.link", { seller: overview.seller_id, time }));
  return { title: t("settings.title"), tab: "/settings", body: [list(rows), footnote] };
}

export async function changePassword(overview) {
  if (overview.password?.is_reset && !mustEnrol(overview)) return setPasswordAfterReset(overview);
  const screen = { title: t("password.change"), back: href("/settings") };
  const missing = await findMissingGuardedStep(overview);
  if (missing) return { ...screen, body: missing };
  const request = await guardedRequest("seller.password_changed", overview);
  const password = passwordField(t("password.current"));
  const next = newPasswordFields();
  async function change() {
    const secret = { old_password: password.read(), new_password: next.read() };
    const answer = await request.send(() => ({ secret }));
    await requireAccepted(answer, overview, { fields: { password } });
    go(href("/settings"), notice("good", t("password.changed")));
  }
  const hasSchedule = overview.schedules.some((one) => !one.end_reason);
  const effects = notice("info", t(hasSchedule ? "password.effects_on_schedule" : "password.effects"));
  const content = [passwordOwner(overview), password.element, next.elements, effects, signingHint(overview)];
  return { ...screen, body: [form(content, t("password.change"), change), forgotLink()] };
}
