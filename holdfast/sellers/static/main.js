// Starts the page, and shows the screen that the address names inside the common frame.
//
// A screen is an async function of the overview, the address's parameters, and the number of pages of its list
// to show. It returns `title` and `body`, with either `tab` or `back`. Or it returns `redirect`. It may add:
// - `refreshSeconds`, or 0 for never. By default only a screen with a form is not refreshed, since it would lose its input.
// - `hasFailed`, if the request that led to it has come to nothing.
// - `unsent`, the key of what to say if the link expires before its form is sent.

import { describeFailure } from "./forms.js";
import { go, href, takeMessage } from "./navigation.js";
import { countPages, emblem, h, hint, icon, notice, returnLink } from "./parts.js";
import { addAccount, enrol, removeAccount, showAccounts } from "./screens/accounts.js";
import { showBalance, showFrozen, showUnpaid } from "./screens/balance.js";
import { requestReset } from "./screens/forgot.js";
import { replacePasskey, showPasskey } from "./screens/passkey.js";
import { showPayout, showPayouts } from "./screens/payouts.js";
import { editSchedule, showSchedule } from "./screens/schedule.js";
import { changePassword, showSettings } from "./screens/settings.js";
import { showStatement } from "./screens/statement.js";
import { confirmWithdrawal, startWithdrawal } from "./screens/withdraw.js";
import { keep, kept, read, takeToken, unansweredIds } from "./session.js";
import { chooseLanguage, t } from "./words.js";

const SCREENS = new Map([
  ["/", showBalance],
  ["/unpaid", showUnpaid],
  ["/frozen", showFrozen],
  ["/withdraw", startWithdrawal],
  ["/withdraw/confirm", confirmWithdrawal],
  ["/payouts", showPayouts],
  ["/payout", showPayout],
  ["/statement", showStatement],
  ["/settings", showSettings],
  ["/enrol", enrol],
  ["/accounts", showAccounts],
  ["/accounts/add", addAccount],
  ["/accounts/remove", removeAccount],
  ["/password", changePassword],
  ["/passkey", showPasskey],
  ["/passkey/replace", replacePasskey],
  ["/forgot", requestReset],
  ["/schedule", showSchedule],
  ["/schedule/edit", editSchedule],
]);
const TABS = [
  ["/", "wallet", "balance.title"],
  ["/payouts", "out", "payouts.title"],
  ["/statement", "list", "statement.title"],
  ["/settings", "sliders", "settings.title"],
];

const REFRESH_SECONDS = 15;
const PAGES_A_SECOND = 2;

let turn = 0;
let message = null;
let refreshTimer, expiryTimer;

function header(shop) {
  const name = h(
    "p.shop",
    {},
    h("span.monogram", { "aria-hidden": "true" }, [...shop.name][0]),
    h("bdi", {}, shop.name),
  );
  return h("header", {}, name, returnLink("a.leave", shop, t("common.exit")));
}

function tabs(current) {
  const tab = ([path, name, key]) =>
    h("a", { href: href(path), "aria-current": path === current && "page" }, icon(name), t(key));
  return h("nav.tabs", { "aria-label": t("common.menu") }, TABS.map(tab));
}

function content({ title, back, body }) {
  const backLink = back && h("a.back", { href: back, "aria-label": t("common.back") }, icon("back"));
  return h(
    "main",
    {},
    h("div.heading", {}, backLink, h("h1", { tabindex: "-1" }, title)),
    message?.cloneNode(true),
    body,
  );
}

function show(title, ...elements) {
  document.title = title;
  document.body.classList.remove("loading");
  document.body.replaceChildren(...elements.filter((one) => one));
  scrollTo(0, 0);
  document.querySelector("h1").focus({ preventScroll: true });
}

/** Update the figures of the current screen without moving the reader. */
function update(screen, pages) {
  const old = document.querySelector("main");
  const isAddingRows = countPages() !== pages || old.querySelector(".more:disabled");
  if (isAddingRows || old.querySelector("[aria-disabled], .outcome .notice")) return;
  const fresh = content(screen);
  if (fresh.textContent === old.textContent) return;
  fresh.dataset.pages = pages;
  const focused = findFocusedIn(fresh, old);
  old.replaceWith(fresh);
  focused?.focus({ preventScroll: true });
}

/** Return the link or row of a fresh screen that takes the place of the one with the focus. */
function findFocusedIn(fresh, old) {
  const focused = document.activeElement;
  if (!old.contains(focused)) return null;
  const address = focused.getAttribute("href");
  if (address) return [...fresh.querySelectorAll("a")].find((link) => link.getAttribute("href") === address);
  const row = fresh.querySelectorAll("li")[[...old.querySelectorAll("li")].indexOf(focused.closest("li"))];
  row?.setAttribute("tabindex", "-1");
  return row?.querySelector("button") ?? row;
}

/** Say what has become of the seller's last step, which they can no longer look up. */
function lastStepNotice() {
  if (message?.classList.contains("good")) return message;
  if (unansweredIds().length) return notice("wait", t("expired.unanswered"));
  return kept("unsent") && notice("warn", t(kept("unsent")));
}

async function showFailure(error, mine) {
  const link = kept("link");
  // Without its catalogue the page can only keep the document's own message.
  await chooseLanguage(link?.locale).finally(() =>
    document.querySelector(".starting")?.classList.remove("starting"),
  );
  if (mine !== turn) return;
  const hasEnded = error.status === 401;
  const title = t(hasEnded ? "expired.title" : "failure.title");
  const action = hasEnded
    ? link && returnLink("a.button.primary", link.shop, t("expired.back", { shop: link.shop.name }))
    : h("button.button.primary", { type: "button", onclick: () => render() }, t("common.retry"));
  const text = hint(hasEnded ? t("expired.text") : describeFailure(error));
  show(
    title,
    h(
      "main.stop",
      {},
      emblem(hasEnded ? "clock" : "alert"),
      h("h1", { tabindex: "-1" }, title),
      hasEnded && lastStepNotice(),
      text,
      action,
    ),
  );
}

function refreshIn(seconds) {
  const refresh = () => (document.hidden ? refreshIn(1) : render(seconds));
  refreshTimer = setTimeout(refresh, seconds * 1000);
}

/** Show the address's screen. With `refreshSeconds` it is already shown, and only brought up to date. */
async function render(refreshSeconds = 0) {
  const mine = ++turn;
  clearTimeout(refreshTimer);
  takeToken();
  if (!refreshSeconds) {
    message = takeMessage();
    document.body.classList.add("loading");
  }
  const [path, query] = location.hash.slice(1).split("?");
  const pages = refreshSeconds ? countPages() : 1;
  try {
    const overview = await read("overview");
    await chooseLanguage(overview.locale);
    const screen = await (SCREENS.get(path) ?? showBalance)(
      overview,
      Object.fromEntries(new URLSearchParams(query)),
      pages,
    );
    if (mine !== turn) return;
    keep("link", { shop: overview.shop, locale: overview.locale });
    clearTimeout(expiryTimer);
    expiryTimer = setTimeout(() => render(), overview.seconds_left * 1000 + 500);
    if (screen.redirect) return go(screen.redirect, screen.message ?? (refreshSeconds ? null : message));
    if (screen.hasFailed && message?.classList.contains("good")) message = null;
    if (refreshSeconds) update(screen, pages);
    else
      show(
        `${screen.title} · ${overview.shop.name}`,
        header(overview.shop),
        screen.tab && tabs(screen.tab),
        content(screen),
      );
    const hasForm = Boolean(document.querySelector("form"));
    keep("unsent", hasForm && (screen.unsent ?? "expired.unsent"));
    const seconds = screen.refreshSeconds ?? (hasForm ? 0 : REFRESH_SECONDS);
    // A refresh reads each page, and a seller has only so many reads a minute.
    if (seconds) refreshIn(Math.max(seconds, pages / PAGES_A_SECOND));
  } catch (error) {
    if (mine !== turn) return;
    if (refreshSeconds && error.status !== 401) refreshIn(refreshSeconds);
    else await showFailure(error, mine);
  }
}

document.querySelector(".unstarted").classList.add("starting");
addEventListener("hashchange", () => render());
addEventListener("pageshow", (event) => event.persisted && render());
render();
