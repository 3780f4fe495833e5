// The first screen's notices: why the seller is not paid, each with a button for the next step.

import { href } from "./navigation.js";
import { button, h, notice, returnLink } from "./parts.js";
import { moment, money, sentences, t } from "./words.js";

// Each step's label and screen; `shop` leaves the page.
const STEPS = {
  enrol: ["enrol.title", "/enrol"],
  forgot: ["forgot.title", "/forgot"],
  set_password: ["reset.title", "/password"],
  add_account: ["accounts.add", "/accounts/add"],
  withdraw: ["withdraw.title", "/withdraw"],
  payout: ["step.payout", "/payout"],
  statement: ["step.statement", "/statement"],
  schedule: ["schedule.set_up", "/schedule"],
  shop: ["step.shop"],
};
const GOOD_NEWS = ["not_enrolled", "reset_open", "reset_after_erasure", "payout_to_repeat"];
const BAD_NEWS = /^(erased|locked.*|reset_(declined|lapsed)|account_closed|payout_(rejected|failed|returned))$/;

/** Explain what a payout lacked when it came back, if anything. */
export function describeMissing({ amount, missing, ...unit }) {
  if (!missing) return null;
  return t("payout.missing", { returned: money(amount - missing, unit), missing: money(missing, unit) });
}

/** Name the frozen orders of all currencies, paid or not, so that the seller ships none of them. */
export function frozenOrdersNotice(frozen, { shop }) {
  if (!frozen?.order_ids.length) return null;
  const orders = frozen.order_ids.join(", ");
  const text = sentences(
    t("frozen_orders.warning", { shop: shop.name, orders }),
    frozen.more > 0 && t("frozen_orders.more", { count: frozen.more }),
  );
  const next = button(t("frozen_orders.view"), href("/frozen"), "secondary");
  return h("div.problem.warn", {}, notice("warn", text), next);
}

export function causeNotice({ cause, step, detail, id, ...given }, { shop }) {
  const values = {
    shop: shop.name,
    currency: given.currency,
    amount: given.amount && money(given.amount, given),
    until: given.until && moment(given.until),
  };
  const text = sentences(t(`notice.${cause}`, values), describeMissing(given), detail && t(detail, values));
  const [key, path] = STEPS[step];
  const next = path
    ? button(t(key), href(path, step === "payout" ? { id } : { currency: given.currency }), "secondary")
    : returnLink("a.button.secondary", shop, t(key, values));
  const tone = GOOD_NEWS.includes(cause) ? "info" : BAD_NEWS.test(cause) ? "bad" : "wait";
  return h(`div.problem.${tone}`, { "data-cause": cause }, notice(tone, text), next);
}
