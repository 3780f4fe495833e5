// Automatic payouts: one schedule for each currency.

import { accountChoice, form, passwordField, passwordOwner, radios, selectField } from "../forms.js";
import { guardedRequest } from "../guarded_request.js";
import { go, href } from "../navigation.js";
import { formWarnings } from "../outdated.js";
import {
  button,
  chooseBalance,
  currencySwitch,
  distinctAccountName,
  emblem,
  empty,
  facts,
  h,
  notice,
  row,
} from "../parts.js";
import { findMissingGuardedStep, signingHint } from "../passkey_notices.js";
import { mustEnrol, requireAccepted, send, verificationNotice } from "../requests.js";
import { newId, read } from "../session.js";
import { formatDate, listed, moment, money, sentences, t, wordLocale } from "../words.js";

const LAST_DAY = 31;
const STOP_ATTEMPTS = 3;
// 1 January 2024 was a Monday, which is day 1.
const weekday = (number) =>
  new Date(Date.UTC(2024, 0, number)).toLocaleDateString(wordLocale, { weekday: "long", timeZone: "UTC" });
const payday = (date) =>
  formatDate(date, { weekday: "short", year: "numeric", month: "short", day: "numeric", timeZone: "UTC" });

const latestOf = ({ schedules }, balance) => schedules.find((one) => one.currency === balance?.currency);

export const activeSchedules = ({ schedules }) => schedules.filter((one) => !one.end_reason);

function activeOf(overview, balance) {
  const latest = latestOf(overview, balance);
  return latest?.end_reason ? undefined : latest;
}

function describe({ interval, day }) {
  if (interval === "daily") return t("schedule.every_day");
  if (interval === "weekly") return t("schedule.every_week", { weekday: weekday(day) });
  return day === LAST_DAY ? t("schedule.every_month_end") : t("schedule.every_month", { day });
}

function describeCurrency(overview, balance) {
  const active = activeOf(overview, balance);
  const state = active ? describe(active) : t("schedule.off");
  return h("span.line", {}, overview.balances.length > 1 ? `${balance.currency} · ${state}` : state);
}

/** The schedules of all currencies and the way to them, if the seller has or may have one. */
export function scheduleRow(overview, balance) {
  const isOn = activeSchedules(overview).length > 0;
  if (!balance || mustEnrol(overview) || !(isOn || overview.may_schedule)) return null;
  return row({
    lead: emblem("repeat", isOn ? "good" : "plain"),
    title: t("schedule.title"),
    detail: isOn ? overview.balances.map((one) => describeCurrency(overview, one)) : t("schedule.off"),
    address: href("/schedule"),
  });
}

/**
 * Stop a currency's automatic payouts, and return a notice of what is true now.
 *
 * A cancellation names one schedule, and is accepted even if another has replaced it since the screen was opened.
 */
async function stopSchedules(overview, shown) {
  const { currency } = shown;
  let active = shown;
  for (let attempt = 0; attempt < STOP_ATTEMPTS; attempt++) {
    const request = { type: "seller.schedule_cancelled", id: newId(), data: { schedule_id: active.id } };
    await requireAccepted(await send(request, overview), overview);
    // In this order, a request that is decided between the two reads is in at least one.
    const isChangeWaiting = (await read("notices")).items.some(({ cause }) => cause === "request_waiting");
    const latest = await read("overview");
    active = activeOf(latest, shown);
    if (active) continue;
    if (isChangeWaiting) return notice("wait", t("schedule.may_restart", { currency }));
    const others = activeSchedules(latest).map((one) => one.currency);
    const goOn = others.length > 0 && t("schedule.others_go_on", { currencies: listed(others) });
    return notice("good", sentences(t("schedule.stopped", { currency }), goOn));
  }
  return notice("bad", t("schedule.not_stopped"));
}

const rules = (balance) =>
  h(
    "p.hint.footnote",
    {},
    t(balance.minimum ? "schedule.rules_with_minimum" : "schedule.rules", {
      minimum: money(balance.minimum, balance),
    }),
  );

function showActive(overview, balance, active) {
  const stop = async () => go(href("/schedule"), await stopSchedules(overview, active));
  const account = overview.accounts.find((one) => one.id === active.destination_id);
  const next = active.waits_for
    ? t(`schedule.waits.${active.waits_for}`, { minimum: money(balance.minimum, balance) })
    : payday(active.next_payday);
  return [
    verificationNotice(overview),
    h("div.summary", {}, emblem("repeat", "good"), h("p.headline", {}, describe(active))),
    facts([t("schedule.next"), next], [t("withdraw.to"), distinctAccountName(account, overview)]),
    rules(balance),
    overview.may_schedule && button(t("schedule.change"), href("/schedule/edit"), "secondary"),
    form([], t("schedule.stop"), stop, "quiet"),
  ];
}

export async function showSchedule(overview, parameters) {
  const balance = chooseBalance(overview, parameters);
  if (!balance) return { redirect: href("/settings") };
  const active = activeOf(overview, balance);
  const ended = latestOf(overview, balance)?.end_reason;
  const off = () => [
    ended && !["cancelled", "replaced"].includes(ended) && notice("wait", t(`schedule.ended.${ended}`)),
    empty(
      "repeat",
      t("schedule.none", { currency: balance.currency }),
      overview.may_schedule
        ? t("schedule.none_help")
        : t("refusal.schedules_disabled", { shop: overview.shop.name }),
    ),
    overview.may_schedule && button(t("schedule.set_up"), href("/schedule/edit")),
  ];
  const body = [
    currencySwitch(overview, balance, "/schedule"),
    active ? showActive(overview, balance, active) : off(),
  ];
  return { title: t("schedule.title"), back: href("/settings"), refreshSeconds: 15, body };
}

function recurrenceFields(active) {
  const intervals = ["daily", "weekly", "monthly"].map((one) => [one, t(`schedule.${one}`)]);
  const interval = radios(t("schedule.interval"), "segments", intervals, active?.interval ?? "weekly");
  const dayField = (name, length, label) => {
    const choices = Array.from({ length }, (_, index) => [String(index + 1), label(index + 1)]);
    return selectField(
      t(`schedule.${name}_day`),
      choices,
      String(active?.interval === name ? active.day : 1),
    );
  };
  const days = {
    weekly: dayField("weekly", 7, weekday),
    monthly: dayField("monthly", LAST_DAY, (day) =>
      day === LAST_DAY ? t("schedule.last_day") : t("schedule.day", { day }),
    ),
  };
  const showDay = () =>
    Object.entries(days).forEach(([name, field]) => (field.element.hidden = name !== interval.read()));
  interval.element.addEventListener("change", showDay);
  showDay();
  const readRecurrence = () => ({
    interval: interval.read(),
    day: days[interval.read()] && Number(days[interval.read()].control.value),
  });
  return { elements: [interval.element, days.weekly.element, days.monthly.element], read: readRecurrence };
}

/** A schedule that is saved on one of its paydays pays at once. Paydays are UTC days. */
function firstPayoutNotice(overview, currency, { interval, day }) {
  const { paydays } = overview;
  const first = interval === "daily" ? paydays.today : paydays[interval][day - 1];
  if (first !== paydays.today) return notice("info", t("schedule.first_payday", { date: moment(first) }));
  const balance = overview.balances.find((other) => other.currency === currency);
  if (!balance || balance.withdrawable < Math.max(balance.minimum, 1)) return notice("info", t("schedule.due_today"));
  return notice("warn", t("schedule.pays_now", { amount: money(balance.withdrawable, balance) }));
}

export async function editSchedule(overview, parameters) {
  const balance = chooseBalance(overview, parameters);
  if (!balance || !overview.may_schedule) return { redirect: href("/schedule") };
  const screen = { title: t("schedule.title"), back: href("/schedule") };
  const missing = await findMissingGuardedStep(overview, { needsAccount: true });
  if (missing) return { ...screen, body: missing };
  const active = activeOf(overview, balance);
  const request = await guardedRequest("seller.schedule_set", overview);
  const recurrence = recurrenceFields(active);
  const account = accountChoice(overview, balance, active?.destination_id);
  const password = passwordField(t("password.label"), {
    help: t("schedule.password_help", { currency: balance.currency }),
  });
  const warnings = formWarnings(overview, (latest) => [
    verificationNotice(latest),
    firstPayoutNotice(latest, balance.currency, recurrence.read()),
  ]);
  for (const element of recurrence.elements) element.addEventListener("change", () => warnings.show());
  async function submit() {
    const data = { destination_id: account.read(), currency: balance.currency, ...recurrence.read() };
    const contentFor = (id) => ({ data, secret: { schedule_id: id, password: password.read() } });
    const answer = await request.send(contentFor, { warnings });
    await requireAccepted(answer, overview, { fields: { password }, currency: balance.currency });
    go(href("/schedule"), notice("good", t("schedule.saved")));
  }
  const content = [recurrence.elements, account.element, passwordOwner(overview), password.element, warnings.element];
  return { ...screen, body: [form([content, signingHint(overview)], t("schedule.save"), submit), rules(balance)] };
}
