// Conveniences only: the page is complete without this script.

const RETRY_SECONDS = [1, 1, 2, 4, 8, 15];
const COPIED_MS = 2_000;

function showLocalTime(element) {
  const language = document.documentElement.lang;
  // The browser's region refines the format, as in en-GB.
  const locale = navigator.languages.find((tag) => tag.startsWith(`${language}-`)) ?? language;
  const day = { year: "numeric", month: "short", day: "numeric" };
  const format = new Intl.DateTimeFormat(locale, { ...day, hour: "numeric", minute: "2-digit", timeZoneName: "short" });
  element.textContent = format.format(new Date(element.dateTime));
}

function enableCopying(button) {
  const label = button.firstChild;
  const idleText = label.textContent;
  button.hidden = false;
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(button.parentElement.querySelector(".copyable").textContent);
    label.textContent = button.dataset.copied;
    setTimeout(() => (label.textContent = idleText), COPIED_MS);
  });
}

/** A checkout may redirect here before its order is booked. */
async function reloadOnceFound() {
  for (const seconds of RETRY_SECONDS) {
    await new Promise((resolve) => setTimeout(resolve, seconds * 1_000));
    const response = await fetch(location.href).catch(() => null);
    if (response?.ok) return location.reload();
  }
}

// Not the order's expiry: the bank's booking day decides that, and a local time could name the next day.
document.querySelectorAll("[data-protection] time").forEach(showLocalTime);
if (navigator.clipboard) document.querySelectorAll("[data-copied]").forEach(enableCopying);
if (document.querySelector("[data-problem=unknown]")) reloadOnceFound();
