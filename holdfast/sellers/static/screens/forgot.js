// A forgotten password: the request for a reset, and the new password once operators have approved it.

import { form, newPasswordFields, passwordOwner, Refusal } from "../forms.js";
import { go, href } from "../navigation.js";
import { h, hint, notice } from "../parts.js";
import { findObstacle, mustEnrol, requireAccepted, send } from "../requests.js";
import { newId } from "../session.js";
import { t } from "../words.js";

export async function requestReset(overview) {
  const { password, shop } = overview;
  // The first screen says how far a reset has come.
  if (mustEnrol(overview) || password.is_reset || password.is_reset_requested) return { redirect: href("/") };
  const screen = { title: t("forgot.title"), back: href("/") };
  const values = { shop: shop.name };
  if (!password.may_request_reset) return { ...screen, body: notice("info", t("forgot.ask_shop", values)) };
  async function submit() {
    const answer = await send({ type: "seller.reset_requested", id: newId() }, overview);
    if (answer.reason === "too_many") throw new Refusal(t("forgot.too_many", values));
    await requireAccepted(answer, overview);
    go(href("/"));
  }
  const steps = ["forgot.identity", "forgot.approval", "forgot.choose"].map((key) => h("li", {}, t(key, values)));
  const content = [h("ol.card.steps", {}, steps), hint(t("forgot.effects"))];
  return { ...screen, body: form(content, t("forgot.submit"), submit) };
}

export async function setPasswordAfterReset(overview) {
  const screen = { title: t("reset.title"), back: href("/") };
  const obstacle = await findObstacle(overview);
  if (obstacle) return { ...screen, body: obstacle };
  const password = newPasswordFields();
  async function submit() {
    const secret = { new_password: password.read() };
    const answer = await send({ type: "seller.password_changed", id: newId(), secret }, overview);
    await requireAccepted(answer, overview);
    go(href("/"), notice("good", t("password.changed")));
  }
  const content = [passwordOwner(overview), password.elements, notice("info", t("reset.effects"))];
  return { ...screen, body: form(content, t("reset.submit"), submit) };
}
