// The first screen: what can be withdrawn, what is held, and when it becomes free.

import { href } from "../navigation.js";
import { causeNotice, frozenOrdersNotice } from "../notices.js";
import {
  button,
  chooseBalance,
  currencySwitch,
  emblem,
  empty,
  h,
  hint,
  list,
  notice,
  pagedRows,
  row,
  section,
  withLaterPages,
} from "../parts.js";
import { findObstacle, mustEnrol, oldBrowserNotice, verificationNotice } from "../requests.js";
import { read } from "../session.js";
import { day, locale, moment, money, sentences, t } from "../words.js";
import { passkeyRow } from "./passkey.js";
import { scheduleRow } from "./schedule.js";
import { breakdown } from "./statement.js";

const SOON_MS = 60_000;

function describeWait(hold) {
  const date = moment(hold.release_at);
  if (hold.waits_for === "payment" && hold.is_card) {
    if (hold.starts_at_funding) return t("hold.card_then_period");
    return t(hold.is_due ? "hold.card_due" : "hold.card_from", { date });
  }
  if (hold.waits_for === "payment" && hold.starts_at_funding) return t("hold.after_payment");
  if (hold.waits_for === "payment" && !hold.is_due) return t("hold.from_if_paid", { date });
  if (hold.waits_for === "interruption" && hold.delayed_until) {
    return t("hold.from_after_interruption", { date: moment(hold.delayed_until) });
  }
  if (hold.waits_for) return t(`hold.${hold.waits_for}`);
  if (hold.is_due) return t("hold.now");
  return t("hold.from", { date });
}

/** For an order whose protection period starts at its delivery. */
function describeDelivery(hold) {
  const { deadline, protection_days: days, is_postponed: isPostponed } = hold.delivery;
  if (hold.waits_for && hold.waits_for !== "payment") return describeWait(hold);
  return sentences(
    t("hold.after_delivery", { days }),
    isPostponed && t("hold.postponed", { date: day(deadline) }),
    !hold.delivery.is_required && t("hold.without_delivery", { date: moment(hold.release_at) }),
    hold.waits_for && t(hold.is_card ? "hold.card_too" : "hold.payment_too"),
  );
}

/** A frozen order has no date: neither its payment nor its delivery would release it. */
function describeFreeze(hold) {
  const reasons = sentences(...hold.frozen_for.map((cause) => t(`frozen.${cause}`)));
  const isPaymentInDoubt = ["checks", "reversed"].includes(hold.waits_for);
  return [
    h("span.badge.warn", {}, t("hold.frozen")),
    h("span.line", {}, reasons),
    isPaymentInDoubt && h("span.line", {}, describeWait(hold)),
  ];
}

function describeHold(hold) {
  if (hold.frozen_for.length) return describeFreeze(hold);
  return hold.delivery ? describeDelivery(hold) : describeWait(hold);
}

function holdRow(hold, balance) {
  const figures = breakdown(hold, balance);
  return row({
    title: t("common.order", { id: hold.order_id }),
    detail: [h("span", {}, describeHold(hold)), figures.length > 0 && h("span.breakdown", {}, figures)],
    value: money(hold.net, balance),
    note: hold.frozen_for.length > 0 && t("hold.uncertain"),
  });
}

const hasHeldFees = (balance) => balance.held_net < balance.held;

/** What the held amount is after, and what may still come off it. Frozen money is not promised. */
function explainHeld(balance) {
  const gross = balance.held - balance.frozen;
  const net = balance.held_net - balance.frozen_net;
  const sums = net < gross && {
    net: money(net, balance),
    gross: money(gross, balance),
    fees: money(gross - net, balance),
  };
  return sentences(
    t("balance.held_help"),
    sums && t(balance.frozen ? "balance.unfrozen_sum" : "balance.held_sum", sums),
    t("balance.held_may_fall"),
    balance.owed > 0 && t("balance.held_pays_debt", { owed: money(balance.owed, balance) }),
    balance.holds_back_more && t("balance.held_feeds_reserve"),
  );
}

function frozenNotice(balance) {
  if (!balance.frozen) return null;
  return notice("warn", t("balance.frozen", { amount: money(balance.frozen_net, balance) }));
}

function hero(overview, balance, canAct) {
  const withdraw =
    balance.withdrawable >= Math.max(balance.minimum, 1) &&
    !mustEnrol(overview) &&
    !overview.password.is_reset &&
    !verificationNotice(overview) &&
    button(t("withdraw.title"), href("/withdraw"), "inverse");
  const figure = (name, minor) => h("div", {}, h("dt", {}, name), h("dd", {}, money(minor, balance)));
  const available = money(balance.withdrawable, balance);
  const held = hasHeldFees(balance)
    ? figure(t("balance.held_net"), balance.held_net)
    : figure(t("balance.held"), balance.held);
  return h(
    "div.hero",
    {},
    h("p", {}, t("balance.available")),
    h(available.length > 13 ? "p.amount.long" : "p.amount", {}, available),
    h("dl", {}, held, figure(t("balance.in_payout"), balance.in_payout)),
    canAct && withdraw,
  );
}

function describeHoldback({ holdback, ...unit }, shop) {
  const fixed = money(holdback.fixed, unit);
  if (!holdback.bps) return t("balance.held_back_fixed", { shop, fixed });
  const percent = new Intl.NumberFormat(locale, { style: "percent", maximumFractionDigits: 2 });
  const values = { shop, fixed, share: percent.format(holdback.bps / 10_000), days: holdback.days };
  const first = t(holdback.fixed ? "balance.held_back_both" : "balance.held_back_share", values);
  const dates = { first: day(holdback.falls_at), last: day(holdback.ends_at) };
  const second = t(dates.first === dates.last ? "balance.held_back_date" : "balance.held_back_dates", dates);
  return t("common.sentences", { first, second });
}

function describeExpectedLoss({ order_ids, has_more }) {
  const orders = [...order_ids, ...(has_more ? ["…"] : [])].join(", ");
  return t("balance.expected_loss_help", { orders });
}

function details(overview, balance) {
  const shop = overview.shop.name;
  const amount = (name, title, detail, minor) =>
    row({ lead: emblem(name), title, detail, value: money(minor, balance) });
  const loss = balance.expected_loss;
  const reserve = balance.held_back - loss.amount;
  const rows = [
    loss.amount > 0 && amount("lock", t("balance.expected_loss"), describeExpectedLoss(loss), loss.amount),
    reserve > 0 && amount("lock", t("balance.held_back"), describeHoldback(balance, shop), reserve),
    balance.owed > 0 && amount("alert", t("balance.owed"), t("balance.owed_help", { shop }), balance.owed),
    scheduleRow(overview, balance),
    !overview.passkey?.id && passkeyRow(overview),
  ];
  return rows.some((one) => one) && list(rows);
}

function unpaidRow(balance) {
  return row({
    title: t("unpaid.title"),
    detail: t("unpaid.apart"),
    value: money(balance.unpaid_net, balance),
    address: href("/unpaid", { currency: balance.currency }),
  });
}

async function holdRows(readHolds, balance, pages) {
  const holds = await withLaterPages(await readHolds(), readHolds, pages);
  return pagedRows(holds, (hold) => holdRow(hold, balance), readHolds);
}

export async function showUnpaid(overview, parameters, pages) {
  const screen = { title: t("unpaid.title"), back: href("/") };
  const balance = chooseBalance(overview, parameters);
  if (!balance?.unpaid) return { ...screen, body: empty("check", t("unpaid.none"), t("unpaid.help")) };
  const readHolds = (after) => read("holds", { currency: balance.currency, unpaid: true, after });
  const rows = await holdRows(readHolds, balance, pages);
  return { ...screen, body: [hint(t("unpaid.help")), list(rows)] };
}

export async function showFrozen(overview, parameters, pages) {
  const lists = [];
  for (const balance of overview.balances.filter(({ held, unpaid }) => held || unpaid)) {
    const readHolds = (after) => read("holds", { currency: balance.currency, frozen: true, after });
    const rows = await holdRows(readHolds, balance, pages);
    if (rows.length) lists.push(list(rows));
  }
  const help = t("frozen_orders.help", { shop: overview.shop.name });
  const body = lists.length ? [hint(help), lists] : empty("check", t("frozen_orders.none"), help);
  return { title: t("frozen_orders.title"), back: href("/"), body };
}

export async function showBalance(overview, parameters, pages) {
  const balance = chooseBalance(overview, parameters);
  const obstacle = await findObstacle(overview);
  const screen = { title: t("balance.title"), tab: "/" };
  const { items, frozen_orders } = await read("notices");
  const notices = [
    frozenOrdersNotice(frozen_orders, overview),
    await oldBrowserNotice(),
    items.map((one) => causeNotice(one, overview)),
  ];
  if (!balance) return { ...screen, body: [notices, empty("wallet", t("balance.none"), t("balance.none_help"))] };
  const readHolds = (after) => read("holds", { currency: balance.currency, after });
  const holds = await withLaterPages(await readHolds(), readHolds, pages);
  const isSoon = (hold) =>
    Math.abs(new Date(hold.delayed_until ?? hold.release_at) - Date.now()) < SOON_MS ||
    (hold.is_due && !hold.waits_for);
  const held = holds.items.length
    ? [hint(explainHeld(balance)), list(pagedRows(holds, (hold) => holdRow(hold, balance), readHolds))]
    : list(row({ lead: emblem("check", "good"), title: t("balance.nothing_held") }));
  return {
    ...screen,
    refreshSeconds: holds.items.some(isSoon) ? 2 : undefined,
    body: [
      currencySwitch(overview, balance, "/"),
      notices,
      hero(overview, balance, !obstacle),
      details(overview, balance),
      section(t("balance.held"), frozenNotice(balance), held),
      balance.unpaid > 0 && list(unpaidRow(balance)),
    ],
  };
}
