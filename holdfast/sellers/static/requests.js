// Seals and sends a seller's request, and says in their words why it was or would be refused.

import { Refusal, Unanswered, usableAccounts } from "./forms.js";
import { href } from "./navigation.js";
import { requireCurrent } from "./outdated.js";
import { button, notice } from "./parts.js";
import { canSeal, seal } from "./seal.js";
import { post, read } from "./session.js";
import { hasText, moment, money, t } from "./words.js";

const WARN_FROM_ATTEMPTS = 3;

/**
 * Return a request as it is sent.
 *
 * `data` travels in the clear. `secret` is sealed together with a copy of it and of the ids, so that a
 * password is good for this request alone.
 */
export async function sealRequest({ type, id, data = {}, secret }, overview, key) {
  const ids = { shop_id: overview.shop.id, event_id: id, seller_id: overview.seller_id };
  const sealed = secret && { sealed: await seal({ ...ids, ...data, ...secret }, key) };
  return { type, id, data: { ...data, ...sealed } };
}

/** Send a request that needs no passkey, and return its answer. One with a password may have `warnings`. */
export async function send(request, overview, warnings) {
  // Also read because Holdfast's key may have been replaced while the form was open.
  const latest = request.secret ? await requireCurrent(overview, warnings) : overview;
  const answer = await post(await sealRequest(request, overview, latest.sealing_key));
  if (!answer)
    throw new Unanswered(t(request.type === "withdrawal.requested" ? "withdraw.unanswered" : "unanswered.wait"));
  return answer;
}

function describeLock({ password }) {
  const until = password.locked_until;
  return until ? t("refusal.locked", { until: moment(until) }) : t("notice.locked_for_good");
}

/** Explain a reason with the seller's present figures; `currency` is that of the request, if it has one. */
export function describeRefusal(reason, overview, currency) {
  const { password, shop } = overview;
  if (password?.is_locked && ["locked", "wrong_password"].includes(reason)) return describeLock(overview);
  if (reason === "locked") return t("refusal.lock_ended");
  if (reason === "wrong_password" && password?.attempts_left <= WARN_FROM_ATTEMPTS) {
    return t("refusal.wrong_password_again", { attempts: password.attempts_left });
  }
  const balance = overview.balances.find((one) => one.currency === currency);
  const figures = balance && {
    available: money(balance.withdrawable, balance),
    minimum: money(balance.minimum, balance),
  };
  return t(hasText(`refusal.${reason}`) ? `refusal.${reason}` : "refusal.other", {
    shop: shop.name,
    ...figures,
  });
}

/** Throw a rejection as a `Refusal`. `fields` are the form's, by their names in the sealed content. */
export async function requireAccepted(answer, overview, { fields = {}, currency } = {}) {
  if (answer.accepted) return;
  if (answer.field === "new_passkey") throw new Refusal(t("passkey.refused", { shop: overview.shop.name }));
  if (answer.field !== "password" && Object.hasOwn(fields, answer.field))
    throw new Refusal(t("field.refused"), fields[answer.field]);
  const latest = await read("overview").catch(() => overview);
  const password = answer.reason === "wrong_password" ? fields.password : null;
  if (password) password.control.value = "";
  throw new Refusal(describeRefusal(answer.reason, latest, currency), password);
}

export const mustEnrol = ({ password }) => !password || (password.is_reset && password.is_erased);
export const forgotLink = () => button(t("forgot.title"), href("/forgot"), "plain");

/** Return a notice if no request with a password can succeed now. */
export async function findObstacle(overview) {
  const { password } = overview;
  if (password?.is_erased && !password.is_reset)
    return notice("bad", describeRefusal("seller_erased", overview));
  if (password?.is_locked && !password.is_reset) return [notice("bad", describeLock(overview)), forgotLink()];
  return oldBrowserNotice();
}

export const oldBrowserNotice = async () => ((await canSeal()) ? null : notice("bad", t("failure.old_browser")));

/** Return what to show in place of a form that needs the password, and perhaps an account. */
export async function findMissingStep(overview, { needsAccount = false } = {}) {
  const obstacle = await findObstacle(overview);
  if (obstacle) return [obstacle];
  if (mustEnrol(overview))
    return [notice("info", t("enrol.needed")), button(t("enrol.title"), href("/enrol"))];
  if (overview.password.is_reset)
    return [notice("info", t("reset.needed")), button(t("reset.title"), href("/password"))];
  if (!needsAccount || usableAccounts(overview).length) return null;
  return [notice("info", t("accounts.needed")), button(t("accounts.add"), href("/accounts/add"))];
}

export function verificationNotice({ verification, shop }) {
  if (verification === "unverified") return notice("wait", t("notice.not_verified", { shop: shop.name }));
  return verification === "expired" && notice("wait", t("notice.verification_expired", { shop: shop.name }));
}
