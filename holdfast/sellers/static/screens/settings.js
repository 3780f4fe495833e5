// The settings menu, and the change of password.

import { form, newPasswordFields, passwordField, passwordOwner } from "../forms.js";
import { findUnansweredRequest, guardedRequest } from "../guarded_request.js";
import { go, href } from "../navigation.js";
import { formWarnings } from "../outdated.js";
import { chooseBalance, distinctAccountName, emblem, h, list, notice, row } from "../parts.js";
import { findMissingGuardedStep, signingHint } from "../passkey_notices.js";
import { forgotLink, mustEnrol, requireAccepted } from "../requests.js";
import { formatDate, listed, moment, money, t } from "../words.js";
import { setPasswordAfterReset } from "./forgot.js";
import { passkeyRow } from "./passkey.js";
import { activeSchedules, scheduleRow } from "./schedule.js";

export async function showSettings(overview, parameters) {
  const entry = (name, title, detail, path) =>
    row({ lead: emblem(name), title, detail, address: href(path) });
  const names = overview.accounts.map((one) => distinctAccountName(one, overview));
  const accounts = names.join(" · ") || t("accounts.none");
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

/** A change of password sends waiting payouts to review, in case a thief has requested them. */
function payoutWarning({ balances }) {
  const amounts = balances.filter((one) => one.in_payout > 0).map((one) => money(one.in_payout, one));
  return amounts.length > 0 && notice("warn", t("password.effects_on_payout", { amount: listed(amounts) }));
}

function effectsNotice(overview) {
  const hasSchedule = activeSchedules(overview).length > 0;
  return notice("info", t(hasSchedule ? "password.effects_on_schedule" : "password.effects"));
}

export async function changePassword(overview) {
  if (overview.password?.is_reset && !mustEnrol(overview)) return setPasswordAfterReset(overview);
  const screen = { title: t("password.change"), back: href("/settings") };
  const finish = () => go(href("/settings"), notice("good", t("password.changed")));
  const missing =
    (await findMissingGuardedStep(overview)) ?? findUnansweredRequest("seller.password_changed", overview, finish);
  if (missing) return { ...screen, body: missing };
  const request = await guardedRequest("seller.password_changed", overview);
  const password = passwordField(t("password.current"), {
    help: t("password.set_at", { date: moment(overview.password.set_at) }),
  });
  const next = newPasswordFields();
  const warnings = formWarnings(overview, (latest) => [payoutWarning(latest), effectsNotice(latest)]);
  async function change() {
    const secret = { old_password: password.read(), new_password: next.read() };
    const answer = await request.send(() => ({ secret }), { warnings });
    await requireAccepted(answer, overview, { fields: { password } });
    finish();
  }
  const content = [passwordOwner(overview), password.element, next.elements, warnings.element, signingHint(overview)];
  return { ...screen, body: [form(content, t("password.change"), change), forgotLink()] };
}
