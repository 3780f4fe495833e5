// A forgotten password or a lost passkey: the request for a reset, and the new ones once operators have approved it.

import { form, newPasswordFields, passwordOwner, radios, Refusal } from "../forms.js";
import { findUnansweredRequest, guardedRequest } from "../guarded_request.js";
import { go, href } from "../navigation.js";
import { h, hint, notice } from "../parts.js";
import { findDeviceObstacle } from "../passkey_notices.js";
import { findObstacle, mustEnrol, requireAccepted, send } from "../requests.js";
import { newId } from "../session.js";
import { t } from "../words.js";

export async function requestReset(overview, { lost }) {
  const { passkey, password, shop } = overview;
  // The first screen says how far a reset has come.
  if (mustEnrol(overview) || password.is_reset || password.is_reset_requested) return { redirect: href("/") };
  const isLost = passkey?.id && lost === "passkey";
  const screen = isLost
    ? { title: t("passkey.lost"), back: href("/passkey") }
    : { title: t("forgot.title"), back: href("/") };
  const values = { shop: shop.name };
  async function submit() {
    const answer = await send({ type: "seller.reset_requested", id: newId() }, overview);
    if (answer.reason === "too_many") throw new Refusal(t("forgot.too_many", values));
    await requireAccepted(answer, overview);
    go(href("/"));
  }
  const last = passkey?.id ? "forgot.choose_both" : "forgot.choose";
  const steps = ["forgot.identity", "forgot.approval", last].map((key) => h("li", {}, t(key, values)));
  const content = [
    isLost && notice("info", t("passkey.can_withdraw")),
    h("ol.card.steps", {}, steps),
    hint(t("forgot.effects")),
  ];
  return { ...screen, body: form(content, t("forgot.submit"), submit) };
}

/** Whether to set a passkey with the new password. It is optional, so that a seller without a device is paid. */
function passkeyChoice(overview) {
  if (!overview.passkey) return { elements: [], read: () => false };
  const effects = [
    overview.passkey.id && hint(t("reset.ends_passkey")),
    hint(t(overview.passkey.is_required ? "reset.passkey_required" : "reset.passkey_optional")),
  ];
  const obstacle = findDeviceObstacle(overview);
  if (obstacle) return { elements: h("div.field", {}, obstacle, effects), read: () => false };
  const choices = ["with", "without"].map((one) => [one, t(`reset.${one}_passkey`)]);
  const choice = radios(t("passkey.title"), "options", choices, "with");
  const explanation = !overview.passkey.id && hint(t("passkey.explanation"));
  return { elements: h("div.field", {}, choice.element, explanation, effects), read: () => choice.read() === "with" };
}

export async function setPasswordAfterReset(overview) {
  const screen = { title: t("reset.title"), back: href("/") };
  const finish = (text = "password.changed") => go(href("/"), notice("good", t(text)));
  const obstacle = (await findObstacle(overview)) ?? findUnansweredRequest("seller.password_changed", overview, finish);
  if (obstacle) return { ...screen, body: obstacle };
  const request = await guardedRequest("seller.password_changed", overview);
  const password = newPasswordFields();
  const passkey = passkeyChoice(overview);
  async function submit() {
    const secret = { new_password: password.read() };
    const registers = passkey.read();
    const answer = await request.send(() => ({ secret }), { registers });
    await requireAccepted(answer, overview);
    finish(registers ? "reset.both_done" : "password.changed");
  }
  const content = [passwordOwner(overview), password.elements, passkey.elements, notice("info", t("reset.effects"))];
  return { ...screen, body: form(content, t("reset.submit"), submit) };
}
