// Forms and their fields. Password fields have no `name`, so that no browser could submit one by itself.

import { go } from "./navigation.js";
import { distinctAccountName, h, hasLookAlike, icon, notice } from "./parts.js";
import { CallFailed } from "./session.js";
import { moment, t } from "./words.js";

const PASSWORD_LENGTH = { min: 8, max: 128 };

/** Why a form was not accepted; it is shown at `field`, or else above the button. */
export class Refusal extends Error {
  constructor(message, field = null) {
    super(message);
    this.field = field;
  }
}

/** A request that has no answer yet. It has not failed, and is shown as waiting. */
export class Unanswered extends Refusal {
  /** With `locksForm` the next tap repeats the same request, so the fields must not change. */
  constructor(message, { locksForm = false } = {}) {
    super(message);
    this.locksForm = locksForm;
  }
}

/** A form has done one step, and needs another tap. */
export class NextStep extends Refusal {}

/** A form no longer fits the seller's state, and is replaced by the screen that does. */
export class Outdated extends Error {}

let fields = 0;

/** A labelled input or select; `beside` is shown inside its frame. */
export function field(label, control, { help, beside } = {}) {
  const id = (control.id = `field-${++fields}`);
  const error = h("p.error", { id: `${id}-error`, role: "alert" });
  const helper = h("p.hint", { id: `${id}-help` }, help);
  control.setAttribute("aria-describedby", `${error.id} ${helper.id}`);
  const setError = (message) => {
    error.textContent = message;
    control.setAttribute("aria-invalid", String(Boolean(message)));
  };
  control.addEventListener("input", () => setError(""));
  const element = h(
    "div.field",
    {},
    h("label", { for: id }, label),
    h("div.control", {}, control, beside),
    error,
    helper,
  );
  return { element, control, helper, setError };
}

export const textField = (label, attributes = {}, options = {}) =>
  field(
    label,
    h("input", { type: "text", autocomplete: "off", spellcheck: "false", ...attributes }),
    options,
  );

/** `choices` are pairs of value and label. */
export function selectField(label, choices, chosen, options) {
  const items = choices.map(([value, text]) =>
    Object.assign(h("option", { selected: value === chosen }, text), { value }),
  );
  return field(label, h("select", {}, items), options);
}

export function passwordField(label, { isNew = false, help } = {}) {
  const input = h("input", {
    type: "password",
    autocomplete: isNew ? "new-password" : "current-password",
    autocapitalize: "none",
    autocorrect: "off",
    spellcheck: "false",
  });
  const reveal = h(
    "button.reveal",
    { type: "button", "aria-label": t("password.show"), "aria-pressed": "false" },
    icon("eye"),
  );
  reveal.addEventListener("click", () => {
    input.type = input.type === "password" ? "text" : "password";
    reveal.setAttribute("aria-pressed", String(input.type === "text"));
  });
  const made = field(label, input, { help, beside: reveal });
  made.read = () => {
    const length = [...input.value.normalize("NFC")].length;
    if (!length) throw new Refusal(t("password.missing"), made);
    if (length < PASSWORD_LENGTH.min || length > PASSWORD_LENGTH.max)
      throw new Refusal(t("password.length", PASSWORD_LENGTH), made);
    return input.value;
  };
  return made;
}

/** A new password, typed twice. */
export function newPasswordFields() {
  const first = passwordField(t("password.new"), {
    isNew: true,
    help: t("password.new_help", PASSWORD_LENGTH),
  });
  const again = passwordField(t("password.again"), { isNew: true });
  const read = () => {
    const password = first.read();
    if (again.control.value.normalize("NFC") !== password.normalize("NFC"))
      throw new Refusal(t("password.differs"), again);
    return password;
  };
  return { elements: [first.element, again.element], read };
}

/** Radio buttons; `kind` is "segments" or "options", and `choices` are pairs of value and label. */
export function radios(legend, kind, choices, chosen) {
  const name = `field-${++fields}`;
  const choice = ([value, label]) =>
    h(
      "label",
      {},
      h("input", { type: "radio", name, value, checked: value === chosen }),
      h("span", {}, label),
    );
  const element = h("fieldset", {}, h("legend", {}, legend), h(`div.${kind}`, {}, choices.map(choice)));
  return { element, read: () => element.querySelector(":checked").value };
}

/** A choice among the seller's accounts, by default `wanted` or the one suggested. A failing one is never preselected. */
export function accountChoice(overview, balance, wanted) {
  const accounts = usableAccounts(overview);
  const named = (id) => accounts.find((account) => account.id === id);
  const chosen = named(wanted) ?? named(balance.suggested_account_id);
  const label = (account) => [
    distinctAccountName(account, overview),
    account.is_failing && h("span.line.detail", {}, t("accounts.failing")),
    addedLine(account, overview),
  ];
  const choices = accounts.map((account) => [account.id, label(account)]);
  const choice = radios(t("withdraw.to"), "options", choices, !chosen?.is_failing && chosen?.id);
  function read() {
    if (!choice.element.querySelector(":checked")) throw new Refusal(t("withdraw.choose"));
    return choice.read();
  }
  return { element: choice.element, read };
}

/** When an account was added, if nothing else tells it from another. */
export const addedLine = (account, overview) =>
  hasLookAlike(account, overview) && h("span.line.detail", {}, t("accounts.added", { date: moment(account.added_at) }));

export const usableAccounts = ({ accounts }) =>
  accounts.filter((one) => !one.is_closed && !one.is_by_operators);

/** Tells password managers whose password this is, since all shops share the page's address. */
export const passwordOwner = ({ shop, seller_id }) =>
  h("input", {
    type: "text",
    autocomplete: "username",
    value: `${seller_id} (${shop.id})`,
    hidden: true,
    readonly: true,
  });

export function describeFailure(error) {
  if (!(error instanceof CallFailed)) console.error(error);
  return t(error.status === 429 ? "refusal.too_many" : "failure.text");
}

/** A form that runs `submit` once at a time, and shows the `Refusal` that it throws. `label` may be a function. */
export function form(content, label, submit, kind = "primary") {
  const outcome = h("div.outcome", { role: "alert" });
  const currentLabel = () => (typeof label === "function" ? label() : label);
  const button = h(`button.button.${kind}`, { type: "submit" }, currentLabel());
  let marked = null;
  async function onsubmit(event) {
    event.preventDefault();
    if (button.hasAttribute("aria-disabled")) return;
    button.setAttribute("aria-disabled", "true");
    outcome.replaceChildren();
    marked?.setError("");
    try {
      // After a success the button stays busy until the next screen replaces it.
      await submit();
    } catch (error) {
      button.removeAttribute("aria-disabled");
      button.textContent = currentLabel();
      for (const control of button.form.elements) control.disabled = control !== button && error.locksForm;
      if (error.status === 401) return dispatchEvent(new Event("hashchange"));
      if (error instanceof Outdated) return go(location.hash, notice("warn", error.message));
      marked = error instanceof Refusal ? error.field : null;
      if (error instanceof Unanswered) return outcome.append(notice("wait", error.message));
      if (error instanceof NextStep) return outcome.append(notice("info", error.message));
      if (!marked)
        return outcome.append(
          notice("bad", error instanceof Refusal ? error.message : describeFailure(error)),
        );
      marked.setError(error.message);
      marked.element.closest("details")?.setAttribute("open", "");
      marked.control.focus();
    }
  }
  return h("form", { novalidate: true, onsubmit }, content, outcome, button);
}
