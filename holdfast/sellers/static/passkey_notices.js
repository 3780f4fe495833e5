// What forms say about the passkey: that they will ask for it, or why it cannot work here.
//
// The overview has `passkey` only if the shop requires one or the seller has one; its `id` is null until then.

import { hasPasskeys } from "./authenticator.js";
import { usableAccounts } from "./forms.js";
import { href } from "./navigation.js";
import { button, h, hint, notice } from "./parts.js";
import { findMissingStep } from "./requests.js";
import { kept } from "./session.js";
import { t } from "./words.js";

const isIpAddress = (host) => /^(\[.*\]|[\d.]+)$/.test(host);

export const lostLink = (kind = "plain") => button(t("passkey.lost"), href("/forgot", { lost: "passkey" }), kind);
export const signingHint = ({ passkey }) => passkey?.id && hint(t("passkey.will_confirm"));

function obstacleNotice(first, overview) {
  // After a reset the form works without a passkey, so this must not look like an error.
  if (overview.password?.is_reset) return notice("info", first);
  const canWithdraw = usableAccounts(overview).length > 0;
  return notice("bad", canWithdraw ? t("common.sentences", { first, second: t("passkey.can_withdraw") }) : first);
}

/** Return a notice if no passkey can be created or used in this tab. */
export function findDeviceObstacle(overview) {
  const { origin, hostname: host } = new URL(overview.passkey.origin ?? location.origin);
  if (isIpAddress(host)) return obstacleNotice(t("passkey.bad_address", { shop: overview.shop.name }), overview);
  if (origin !== location.origin) {
    const onclick = () => location.replace(`${origin}/#${kept("token")}`);
    return [
      notice("info", t("passkey.other_address", { origin })),
      h("button.button.secondary", { type: "button", onclick }, t("passkey.continue_at", { host })),
    ];
  }
  return hasPasskeys() ? null : obstacleNotice(t("passkey.unsupported"), overview);
}

/** Return a notice if the page has moved to another host name since the passkey was registered. */
export function findStrandedPasskey(overview) {
  const { host, origin } = overview.passkey;
  const current = new URL(origin ?? location.origin).hostname;
  // At an IP address no new passkey would work either.
  if (host === current || isIpAddress(current)) return null;
  return [obstacleNotice(t("passkey.other_host", { host }), overview), lostLink("secondary")];
}

/** Like `findMissingStep`, for a form that the passkey guards. `addsAccount` needs one if the shop requires it. */
export async function findMissingGuardedStep(overview, { addsAccount = false, ...needs } = {}) {
  const missing = await findMissingStep(overview, needs);
  if (missing || !overview.passkey) return missing;
  if (overview.passkey.id) return findStrandedPasskey(overview) ?? findDeviceObstacle(overview);
  if (!addsAccount) return null;
  return [
    notice("info", t("passkey.needed", { shop: overview.shop.name })),
    findDeviceObstacle(overview) ?? button(t("passkey.set_up"), href("/passkey")),
  ];
}
