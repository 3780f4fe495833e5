// The elements that screens are built from. Text is only ever inserted as text.

import { href } from "./navigation.js";
import { keep, kept } from "./session.js";
import { t } from "./words.js";

const present = (children) => children.flat(Infinity).filter((child) => child);

/** Build an element: h("a.row", { href }, children). Empty attributes and children are left out. */
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") element.addEventListener(name.slice(2), value);
    else if (value) element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...present(children));
  return element;
}

const RING = "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18z";
const ICONS = {
  wallet:
    "M19 8V6a1.5 1.5 0 0 0-1.5-1.5H6A2.5 2.5 0 0 0 3.5 7v10A2.5 2.5 0 0 0 6 19.5h13a1.5 1.5 0 0 0 1.5-1.5v-8A1.5 1.5 0 0 0 19 8.5H5.5a2 2 0 0 1-2-2M16 14h.5",
  out: "M7 17 17 7M9 7h8v8",
  list: "M6 3.5h12a1 1 0 0 1 1 1v15a1 1 0 0 1-1 1H6a1 1 0 0 1-1-1v-15a1 1 0 0 1 1-1zM9 8.5h6M9 12h6M9 15.5h3",
  sliders: "M4 7h9m4 0h3M4 17h3m4 0h9M15 5a2 2 0 1 0 0 4 2 2 0 0 0 0-4zM9 15a2 2 0 1 0 0 4 2 2 0 0 0 0-4z",
  bank: "M4 9.5 12 4l8 5.5zM6.5 12.5v4m5.5-4v4m5.5-4v4M4 19.5h16",
  lock: "M6.5 10.5h11a1 1 0 0 1 1 1V19a1 1 0 0 1-1 1h-11a1 1 0 0 1-1-1v-7.5a1 1 0 0 1 1-1zM8.5 10.5V7.5a3.5 3.5 0 0 1 7 0v3",
  key: "M8 11.5a4.25 4.25 0 1 0 0 8.5 4.25 4.25 0 0 0 0-8.5zM11 12.7 19.5 4.2M17 6.7l3 3M14.3 9.4l2 2",
  repeat: "m17 3 3 3-3 3M4 11v-1a4 4 0 0 1 4-4h12M7 21l-3-3 3-3m13-2v1a4 4 0 0 1-4 4H4",
  clock: `${RING}M12 7.5V12l3 2`,
  info: `${RING}M12 11v5m0-8v.01`,
  alert: `${RING}M12 7.5v5m0 3.5v.01`,
  check: "m5.5 12.5 4.5 4.5 8.5-9.5",
  next: "m9.5 6 6 6-6 6",
  back: "m14.5 6-6 6 6 6",
  plus: "M12 5v14M5 12h14",
  download: "M12 4v11m-4.5-4 4.5 4.5 4.5-4.5M5 19.5h14",
  eye: "M2.5 12S6 5.5 12 5.5 21.5 12 21.5 12 18 18.5 12 18.5 2.5 12 2.5 12zM12 9.5a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5z",
};

export function icon(name) {
  const [svg, path] = ["svg", "path"].map((tag) =>
    document.createElementNS("http://www.w3.org/2000/svg", tag),
  );
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("aria-hidden", "true");
  path.setAttribute("d", ICONS[name]);
  svg.append(path);
  return svg;
}

const TONE_ICONS = { good: "check", info: "info", wait: "clock", warn: "alert", bad: "alert" };

export const notice = (tone, ...content) =>
  h(`div.notice.${tone}`, {}, icon(TONE_ICONS[tone]), h("p", {}, content));
export const emblem = (name, tone = "plain") => h(`span.emblem.${tone}`, {}, icon(name));
export const hint = (text) => h("p.hint", {}, text);
export const button = (label, address, kind = "primary") => h(`a.button.${kind}`, { href: address }, label);
export const section = (title, ...content) => h("section", {}, h("h2", {}, title), content);
export const list = (...rows) => h("ul.card.rows", {}, rows);
export const empty = (name, title, text) =>
  h("div.card.empty", {}, emblem(name), h("p.strong", {}, title), hint(text));

/** A link back to the shop, which closes the page in this tab. */
export function returnLink(selector, shop, label) {
  // The next person at this device must not find the seller's page behind the Back button.
  const onclick = () => keep("token", null);
  return (
    /^https?:\/\//i.test(shop.return_url) &&
    h(selector, { href: shop.return_url, rel: "noreferrer", onclick }, label)
  );
}

/** A list's row: a title and its detail on the left, a value and its note on the right. */
export function row({ lead, title, detail, value, note, address, isTotal }) {
  const content = [
    lead,
    h("span.what", {}, h("span.title", {}, title), detail && h("span.detail", {}, detail)),
    value && h("span.figure", {}, h("span.value", {}, value), note && h("span.detail", {}, note)),
    address && !value && icon("next"),
  ];
  return h(
    isTotal ? "li.total" : "li",
    {},
    address ? h("a.row", { href: address }, content) : h("div.row", {}, content),
  );
}

/** Names and values, such as the summary of a request; a pair may be left out. */
export function facts(...pairs) {
  const rows = pairs
    .filter((pair) => pair)
    .map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
  return h("dl.card.facts", {}, rows);
}

/** How many pages of its list the current screen shows. */
export const countPages = () => Number(document.querySelector("main")?.dataset.pages ?? 1);

/** Return a page together with those after it, `count` pages in all. */
export async function withLaterPages(page, readAfter, count) {
  if (count <= 1 || !page.next) return page;
  const { items, next } = await readAfter(page.next);
  return withLaterPages({ ...page, items: [...page.items, ...items], next }, readAfter, count - 1);
}

/** Rows for a page's items, and a button that adds the next page. */
export function pagedRows(page, toRow, readAfter) {
  const rows = page.items.map(toRow);
  if (!page.next) return rows;
  const more = h("button.row.more", { type: "button", onclick: showMore }, t("common.more"));
  const last = h("li", {}, more);
  async function showMore() {
    more.disabled = true;
    try {
      const added = pagedRows(await readAfter(page.next), toRow, readAfter);
      // A refresh reads as many pages again.
      last.closest("main").dataset.pages = countPages() + 1;
      last.replaceWith(...added);
      added[0]?.setAttribute("tabindex", "-1");
      added[0]?.focus();
    } catch {
      more.textContent = t("common.retry");
      more.disabled = false;
    }
  }
  return [...rows, last];
}

/** Return the balance that the address names, else the one last shown, else the first with money. */
export function chooseBalance({ balances }, parameters) {
  const named = (currency) => balances.find((one) => one.currency === currency);
  const chosen =
    named(parameters.currency) ??
    named(kept("currency")) ??
    balances.find((one) => one.withdrawable || one.held) ??
    balances[0];
  keep("currency", chosen?.currency ?? null);
  return chosen;
}

export function currencySwitch({ balances }, chosen, path) {
  const link = ({ currency }) =>
    h(
      "a",
      { href: href(path, { currency }), "aria-current": currency === chosen.currency && "true" },
      currency,
    );
  return balances.length > 1 && h("nav.switch", { "aria-label": t("common.currency") }, balances.map(link));
}

export const accountName = (masked) => (masked && masked !== "erased" ? masked : t("accounts.unnamed"));

const lookAlikes = ({ masked }, { accounts }) => accounts.filter((other) => other.masked === masked);
export const hasLookAlike = (account, overview) => lookAlikes(account, overview).length > 1;

/** The name of one of the seller's accounts. Those that look alike are numbered, the oldest first. */
export function distinctAccountName(account, overview) {
  const name = accountName(account?.masked);
  if (!account || !hasLookAlike(account, overview)) return name;
  const number = lookAlikes(account, overview).findIndex(({ id }) => id === account.id) + 1;
  return `${name} (${number})`;
}
