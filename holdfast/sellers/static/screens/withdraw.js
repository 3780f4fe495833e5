// A withdrawal in two steps: the amount, then the password.
//
// The draft is kept across reloads, and keeps its id until Holdfast has answered it. However often it is sent,
// and whatever is changed meanwhile, one id pays at most once.

import { accountChoice, form, passwordField, passwordOwner, Refusal, textField } from "../forms.js";
import { go, href } from "../navigation.js";
import { formWarnings } from "../outdated.js";
import { parseAmount } from "../parsing.js";
import { chooseBalance, distinctAccountName, facts, h, notice } from "../parts.js";
import {
  describeRefusal,
  findMissingStep,
  forgotLink,
  requireAccepted,
  send,
  verificationNotice,
} from "../requests.js";
import { closeRequest, isUnanswered, keep, kept, newId, read } from "../session.js";
import { decimalMark, moment, money, plainAmount, t } from "../words.js";

const draftName = ({ shop, seller_id }) => `withdrawal ${shop.id} ${seller_id}`;

/** If Holdfast has the draft already, close it, and return the way to its payout. */
async function findReceived(overview, draft) {
  if (!draft?.isSent) return null;
  try {
    await read("payout", { id: draft.id });
  } catch (error) {
    if (error.status === 404) return null;
    throw error;
  }
  closeRequest(draft.id);
  keep(draftName(overview), null);
  return { redirect: href("/payout", { id: draft.id }), message: notice("info", t("withdraw.received")) };
}

function amountField(balance, draft) {
  const all = h("button.chip", { type: "button" }, t("withdraw.all"));
  const amount = textField(
    t("withdraw.amount", { currency: balance.currency }),
    { inputmode: "decimal", maxlength: "40" },
    { beside: all },
  );
  const figures = {
    available: money(balance.withdrawable, balance),
    minimum: money(balance.minimum, balance),
  };
  amount.helper.textContent = t(balance.minimum ? "withdraw.range" : "withdraw.available", figures);
  amount.element.classList.add("large");
  amount.control.placeholder = plainAmount(0, balance);
  if (draft?.currency === balance.currency) amount.control.value = plainAmount(draft.amount, balance);
  all.addEventListener("click", () => {
    amount.control.value = plainAmount(balance.withdrawable, balance);
    amount.setError("");
  });
  return amount;
}

export async function startWithdrawal(overview, parameters) {
  const draft = kept(draftName(overview));
  const received = await findReceived(overview, draft);
  if (received) return received;
  const balance = chooseBalance(overview, parameters);
  if (!balance) return { redirect: href("/") };
  const screen = { title: t("withdraw.title"), back: href("/"), unsent: "expired.withdrawal" };
  const missing = (await findMissingStep(overview, { needsAccount: true })) ?? verificationNotice(overview);
  if (missing) return { ...screen, body: missing };

  const amount = amountField(balance, draft);
  const account = accountChoice(overview, balance, draft?.currency === balance.currency && draft.destination_id);
  async function review() {
    const { currency } = balance;
    const minor = parseAmount(amount.control.value, balance, decimalMark());
    if (minor === null)
      throw new Refusal(
        t("withdraw.bad_amount", { example: plainAmount(125 * 10 ** balance.digits, balance) }),
        amount,
      );
    const latest = await read("overview");
    const { withdrawable, minimum } = latest.balances.find((other) => other.currency === currency) ?? balance;
    const reason = (minor > withdrawable && "insufficient_funds") || (minor < minimum && "below_minimum");
    if (reason) throw new Refusal(describeRefusal(reason, latest, currency), amount);
    const id = draft?.isSent ? draft.id : newId();
    keep(draftName(overview), {
      id,
      isSent: draft?.isSent,
      amount: minor,
      currency,
      destination_id: account.read(),
    });
    location.hash = href("/withdraw/confirm");
  }
  return { ...screen, body: form([amount.element, account.element], t("common.continue"), review) };
}

function accountWarnings({ accounts }, id) {
  const account = accounts.find((other) => other.id === id);
  return [
    account?.is_failing && notice("warn", t("withdraw.failing")),
    account?.cooling_until && notice("wait", t("withdraw.cooling_off", { until: moment(account.cooling_until) })),
  ];
}

export async function confirmWithdrawal(overview) {
  const name = draftName(overview);
  const draft = kept(name);
  const received = await findReceived(overview, draft);
  if (received) return received;
  if (!draft) return { redirect: href("/payouts") };
  const { amount, currency, destination_id } = draft;
  const balance = overview.balances.find((one) => one.currency === currency);
  const account = overview.accounts.find((one) => one.id === destination_id);
  if (!balance || !account || (await findMissingStep(overview))) return { redirect: href("/withdraw") };

  const password = passwordField(t("password.label"));
  const warnings = formWarnings(overview, (latest) => accountWarnings(latest, destination_id));
  let { id } = draft;
  async function withdraw() {
    const secret = { withdrawal_id: id, password: password.read() };
    const sent = { ...draft, id, isSent: true };
    const before = kept(name);
    keep(name, sent);
    const request = { type: "withdrawal.requested", id, data: { amount, currency, destination_id }, secret };
    const answer = await send(request, overview, warnings).catch((error) => {
      if (!isUnanswered(id)) keep(name, before);
      throw error;
    });
    // The id was sent before with another amount, and that request stands.
    const earlier = answer.reason === "conflicting_duplicate" && (await findReceived(overview, sent));
    if (earlier) return go(earlier.redirect, earlier.message);
    if (answer.accepted) {
      keep(name, null);
      return go(href("/payout", { id }), notice("good", t("withdraw.done")));
    }
    // A rejection is final for its id.
    id = newId();
    keep(name, { ...draft, id, isSent: false });
    await requireAccepted(answer, overview, { fields: { password }, currency });
  }
  const shown = money(amount, balance);
  const left = balance.withdrawable - amount;
  const body = [
    draft.isSent && notice("wait", t("withdraw.unanswered")),
    h("div.summary", {}, h("p.hint", {}, t("withdraw.you_withdraw")), h("p.amount", {}, shown)),
    facts(
      [t("withdraw.to"), distinctAccountName(account, overview)],
      left >= 0 && [t("withdraw.left"), money(left, balance)],
    ),
    warnings.element,
    form([passwordOwner(overview), password.element], t("withdraw.confirm", { amount: shown }), withdraw),
    forgotLink(),
    h("p.hint.footnote", {}, t("password.private", { shop: overview.shop.name })),
  ];
  return { title: t("withdraw.review"), back: href("/withdraw"), unsent: "expired.withdrawal", body };
}
