// Net sales by month: a table with a bar in each row, so that every amount is also there as text.

import { href } from "./navigation.js";
import { h, hint, notice, section } from "./parts.js";
import { formatDate, netMoney, t } from "./words.js";

function monthRow(month, unit, chosen) {
  const link = h(
    "a",
    {
      href: href("/statement", { currency: unit.currency, period: month.name }),
      "aria-current": month === chosen && "true",
    },
    formatDate(month.from, { year: "numeric", month: "short" }),
  );
  const bar = h("span.bar", { hidden: true });
  const amount = h("td", {}, "…");
  const track = h("td.track", { "aria-hidden": "true" }, h("div", {}, bar));
  return { month, bar, amount, element: h("tr", {}, h("th", { scope: "row" }, link), track, amount) };
}

/** Draw all bars to one scale. A negative month extends to the left of zero. */
function drawBars(table, rows) {
  const nets = rows.map((row) => row.net ?? 0);
  const lowest = Math.min(0, ...nets);
  const range = Math.max(0, ...nets) - lowest || 1;
  const percent = (minor) => `${(100 * minor) / range}%`;
  table.style.setProperty("--zero", percent(-lowest));
  for (const { bar, net } of rows.filter((row) => row.net)) {
    bar.hidden = false;
    bar.classList.toggle("negative", net < 0);
    bar.style.width = percent(Math.abs(net));
  }
}

/**
 * Return the chart at once, and fill it in as `sum(month, place)` gives the totals. It asks for one month at a
 * time, so that a large seller occupies only one of the server's readers.
 */
export function salesChart(months, chosen, unit, sum) {
  const rows = months.map((month) => monthRow(month, unit, chosen));
  const body = h(
    "tbody",
    {},
    rows.map((row) => row.element),
  );
  const table = h("table", { "aria-label": t("chart.title"), "aria-busy": "true" }, body);
  const card = h("div.card.chart", {}, table);
  const outcome = h("div.outcome", { role: "status" });
  async function fillIn() {
    let hasSales = false;
    for (const row of rows) {
      const totals = await sum(row.month, card);
      if (!totals) return outcome.append(notice("warn", t("chart.failed")));
      hasSales ||= totals.orders !== 0 || totals.net !== 0;
      row.net = totals.net;
      row.amount.textContent = netMoney(totals.net, unit);
      row.amount.classList.toggle("zero", totals.net === 0);
      drawBars(table, rows);
    }
    if (!hasSales) card.replaceChildren(hint(t("chart.none")));
  }
  fillIn().finally(() => table.removeAttribute("aria-busy"));
  return section(t("chart.title"), hint(t("chart.help")), outcome, card);
}
