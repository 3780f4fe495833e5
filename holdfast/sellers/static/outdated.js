// A form may stay open for half an hour. Before it sends a password, it checks that what it shows is still true.

import { NextStep, Outdated } from "./forms.js";
import { h } from "./parts.js";
import { read } from "./session.js";
import { t } from "./words.js";

/** What decides which password and passkey a form must ask for. */
export const credentialsOf = ({ password, passkey }) =>
  JSON.stringify([password?.set_at, password?.is_reset, password?.is_erased, passkey?.id]);

/** A form's notices about the consequences of sending it; `describe` makes them from an overview. */
export function formWarnings(overview, describe) {
  const element = h("div.stack", { "aria-live": "polite" });
  const texts = () => [...element.children].map((warning) => warning.textContent);
  let shown = overview;

  function show(latest = shown) {
    shown = latest;
    element.replaceChildren(...h("div", {}, describe(latest)).children);
  }

  /** Bring the notices up to date, and ask for another tap if the seller has not seen one of them. */
  function requireSeen(latest) {
    const seen = texts();
    show(latest);
    if (texts().every((text) => seen.includes(text))) return;
    element.scrollIntoView({ block: "center" });
    throw new NextStep(t("outdated.warnings"));
  }

  show();
  return { element, show, requireSeen };
}

/** Return the latest overview, or throw if the form that was made from `overview` must not be sent as it is. */
export async function requireCurrent(overview, warnings) {
  const latest = await read("overview");
  // Otherwise a password that was right, or is meant to be the first, would count as a wrong one.
  if (credentialsOf(latest) !== credentialsOf(overview))
    throw new Outdated(t(overview.password ? "outdated.credentials" : "outdated.enrolled"));
  warnings?.requireSeen(latest);
  return latest;
}
