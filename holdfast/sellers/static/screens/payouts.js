// The list of payouts, and one payout with the orders behind its money.

import { href } from "../navigation.js";
import { describeMissing } from "../notices.js";
import { accountName, empty, facts, h, hint, list, notice, pagedRows, row, section, withLaterPages } from "../parts.js";
import { describeRefusal } from "../requests.js";
import { read } from "../session.js";
import { day, moment, money, sentences, signedMoney, t } from "../words.js";
import { movementRow } from "./statement.js";

const TONES = {
  checking: "info",
  processing: "info",
  sent: "info",
  paid: "good",
  cooling_off: "wait",
  review: "wait",
  not_verified: "wait",
  rejected: "bad",
  failed: "bad",
  returned: "bad",
};

const badge = ({ state }) => h(`span.badge.${TONES[state]}`, {}, t(`state.${state}`));

function payoutRow(payout) {
  return row({
    title: money(payout.amount, payout),
    detail: `${day(payout.requested_at)} · ${accountName(payout.account)}`,
    value: badge(payout),
    note: payout.is_scheduled && t("payouts.automatic"),
    address: href("/payout", { id: payout.id }),
  });
}

export async function showPayouts(overview, parameters, pages) {
  const readPayouts = (after) => read("payouts", { after });
  const page = await withLaterPages(await readPayouts(), readPayouts, pages);
  const body = page.items.length
    ? list(pagedRows(page, payoutRow, readPayouts))
    : empty("out", t("payouts.none"), t("payouts.none_help"));
  return { title: t("payouts.title"), tab: "/payouts", refreshSeconds: 10, body };
}

function explain(payout, overview) {
  const values = { shop: overview.shop.name, until: payout.until && moment(payout.until) };
  const cause = payout.reason
    ? describeRefusal(payout.reason, overview, payout.currency)
    : payout.bank_problem && t(`bank.${payout.bank_problem}`);
  const text = t(`state.${payout.state}_help`, values);
  if (TONES[payout.state] === "bad")
    return notice("bad", sentences(text, describeMissing(payout), cause || t("bank.other", values)));
  return TONES[payout.state] === "wait" ? notice("wait", text) : h("p.hint.footnote", {}, text);
}

/** The balance after the previous payout, plus each movement since, less what was left, is this payout. */
async function sources({ payout, sources: first, previous_id }, pages) {
  const readSources = async (after) => (await read("payout", { id: payout.id, after })).sources;
  const page = await withLaterPages(first, readSources, pages);
  const left = page.closing - payout.amount;
  const carried = {
    title: t("payout.carried"),
    value: signedMoney(page.opening, payout),
    address: previous_id && href("/payout", { id: previous_id }),
  };
  return section(
    t("payout.sources"),
    hint(t("payout.sources_help")),
    list(
      page.opening !== 0 && row(carried),
      pagedRows(page, (movement) => movementRow(movement, payout), readSources),
      left !== 0 && row({ title: t("payout.left"), value: signedMoney(-left, payout) }),
      row({ title: t("payout.total"), value: money(payout.amount, payout), isTotal: true }),
    ),
  );
}

export async function showPayout(overview, { id }, pages) {
  const found = await read("payout", { id }).catch((error) =>
    error.status === 404 ? null : Promise.reject(error),
  );
  if (!found) return { redirect: href("/payouts") };
  const { payout } = found;
  const body = [
    h("div.summary", {}, h("p.amount", {}, money(payout.amount, payout)), badge(payout)),
    explain(payout, overview),
    facts(
      [t("withdraw.to"), accountName(payout.account)],
      [t(payout.is_scheduled ? "payout.scheduled" : "payout.requested"), moment(payout.requested_at)],
      payout.end_to_end_id && [t("payout.bank_reference"), h("span.reference", {}, payout.end_to_end_id)],
      [t("payout.reference"), h("span.reference", {}, payout.id)],
    ),
    found.sources && (await sources(found, pages)),
  ];
  return {
    title: t("payout.title"),
    back: href("/payouts"),
    refreshSeconds: TONES[payout.state] === "info" ? 2 : 10,
    hasFailed: TONES[payout.state] === "bad",
    body,
  };
}
