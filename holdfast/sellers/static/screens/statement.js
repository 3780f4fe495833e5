// The statement of a month or a year, in the time zone of the seller's device.

import { describeFailure, selectField } from "../forms.js";
import { href } from "../navigation.js";
import {
  chooseBalance,
  currencySwitch,
  empty,
  h,
  hint,
  icon,
  list,
  notice,
  pagedRows,
  row,
  section,
} from "../parts.js";
import { salesChart } from "../sales_chart.js";
import { read, readFile } from "../session.js";
import { periodQuery, sumPeriod } from "../totals.js";
import { day, formatDate, locale, money, netMoney, signedMoney, t } from "../words.js";

const MONTHS = 24;
const CHART_MONTHS = 12;
const YEARS = 10;

/** How a price becomes the seller's amount; nothing if there is only one figure. */
export function breakdown({ price, refunds, clawbacks, commission }, unit) {
  const parts = [
    price && t("statement.price", { amount: money(price, unit) }),
    refunds && t("statement.refunds", { amount: signedMoney(-refunds, unit) }),
    clawbacks && t("statement.clawbacks", { amount: signedMoney(-clawbacks, unit) }),
    commission && t("statement.commission", { amount: signedMoney(-commission, unit) }),
  ].filter(Boolean);
  return parts.length > 1 ? parts.map((part) => h("span.line", {}, part)) : [];
}

export function movementRow(movement, unit) {
  const kind = t(movement.deduction ? `deduction.${movement.deduction}` : `movement.${movement.kind}`);
  const order = movement.order_id && t("common.order", { id: movement.order_id });
  return row({
    title: order || kind,
    detail: [order ? `${day(movement.at)} · ${kind}` : day(movement.at), breakdown(movement, unit)],
    value: h(movement.amount > 0 ? "span.gain" : "span", {}, signedMoney(movement.amount, unit)),
    address: movement.withdrawal_id && href("/payout", { id: movement.withdrawal_id }),
  });
}

function listPeriods() {
  const now = new Date();
  const months = Array.from({ length: MONTHS }, (_, ago) => {
    const [from, to] = [0, 1].map((later) => new Date(now.getFullYear(), now.getMonth() - ago + later));
    const name = `${from.getFullYear()}-${String(from.getMonth() + 1).padStart(2, "0")}`;
    return { name, label: formatDate(from, { year: "numeric", month: "long" }), from, to };
  });
  const years = Array.from({ length: YEARS }, (_, ago) => {
    const year = now.getFullYear() - ago;
    return {
      name: String(year),
      label: t("statement.year", { year }),
      from: new Date(year, 0),
      to: new Date(year + 1, 0),
    };
  });
  return [...months, ...years];
}

function download(query, name) {
  const outcome = h("div.outcome", { role: "alert" });
  async function onclick() {
    outcome.replaceChildren();
    try {
      const file = URL.createObjectURL(await readFile("statement.csv", query));
      h("a", { href: file, download: name }).click();
      setTimeout(() => URL.revokeObjectURL(file), 60_000);
    } catch (error) {
      outcome.append(notice("bad", error.status === 413 ? t("statement.too_long") : describeFailure(error)));
    }
  }
  return [
    h("button.button.secondary", { type: "button", onclick }, icon("download"), t("statement.download")),
    outcome,
  ];
}

function totalRows(totals, unit) {
  const change = (title, minor) => row({ title, value: signedMoney(minor, unit) });
  const orders = t("totals.orders", { count: new Intl.NumberFormat(locale).format(totals.orders) });
  return [
    row({ title: t("totals.gross"), detail: orders, value: money(totals.gross, unit) }),
    totals.refunds !== 0 && change(t("totals.refunds"), -totals.refunds),
    totals.clawbacks !== 0 && change(t("totals.clawbacks"), -totals.clawbacks),
    change(t("totals.fees"), -totals.fees),
    row({ title: t("totals.net"), value: netMoney(totals.net, unit), isTotal: true }),
    totals.credits !== 0 && change(t("totals.credits"), totals.credits),
    totals.carried_over !== 0 && change(t("movement.carried_over"), totals.carried_over),
  ];
}

/** The rest of the screen does not wait for the totals. */
function totalsSection(period, unit, sum) {
  const place = h("div", { "aria-live": "polite" }, list(row({ title: hint(t("totals.adding")) })));
  sum(period, place).then((totals) =>
    place.replaceChildren(totals ? list(totalRows(totals, unit)) : notice("warn", t("totals.failed"))),
  );
  const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;
  return section(t("totals.title"), hint(t("totals.help", { zone })), place);
}

/** Return a function that adds up each period once, so that a month's bar equals its totals on the same screen. */
function summingOnce(unit) {
  const sums = new Map();
  return (period, place) => {
    if (!sums.has(period)) sums.set(period, sumPeriod(period, unit, place));
    return sums.get(period);
  };
}

export async function showStatement(overview, parameters) {
  const screen = { title: t("statement.title"), tab: "/statement", refreshSeconds: 0 };
  const balance = chooseBalance(overview, parameters);
  if (!balance) return { ...screen, body: empty("list", t("statement.none"), t("balance.none_help")) };
  const periods = listPeriods();
  const period = periods.find((one) => one.name === parameters.period) ?? periods[0];
  const query = periodQuery(period, balance);
  const readLines = (after) => read("statement", { ...query, after });
  const page = await readLines();
  const sum = summingOnce(balance);
  const choice = selectField(
    t("statement.period"),
    periods.map((one) => [one.name, one.label]),
    period.name,
  );
  choice.control.addEventListener(
    "change",
    () => (location.hash = href("/statement", { period: choice.control.value })),
  );
  const total = (title, minor) => row({ title, value: money(minor, balance), isTotal: true });
  const body = [
    currencySwitch(overview, balance, "/statement"),
    choice.element,
    page.items.length > 0 && totalsSection(period, balance, sum),
    salesChart(periods.slice(0, CHART_MONTHS), period, balance, sum),
    section(
      t("statement.entries"),
      list(
        total(t("statement.opening"), page.opening),
        page.items.length
          ? pagedRows(page, (one) => movementRow(one, balance), readLines)
          : row({ title: hint(t("statement.none")) }),
        total(t("statement.closing"), page.closing),
      ),
    ),
    download(query, `statement-${balance.currency}-${period.name}.csv`),
    h("p.hint.footnote", {}, t("statement.columns")),
    h("p.hint.footnote", {}, t("statement.help")),
  ];
  return { ...screen, body };
}
