// The totals of a period, for both the statement and the chart of its months.

import { kept, read } from "./session.js";

const DAY_MS = 86_400_000;

// A closed period never changes, so a tab reads it once.
const closedPeriods = new Map();

export const periodQuery = ({ from, to }, { currency }) => ({
  currency,
  from: from.toISOString(),
  to: to.toISOString(),
});

/**
 * Return a period's totals, or null if they cannot be read. A period with many sales comes in parts, and no
 * more are read once `place` has left the screen.
 */
export async function sumPeriod(period, unit, place) {
  const query = periodQuery(period, unit);
  const key = JSON.stringify([kept("token"), query]);
  if (closedPeriods.has(key)) return closedPeriods.get(key);
  // The day allows for a device whose clock is ahead.
  const isClosed = period.to < Date.now() - DAY_MS;
  const totals = {};
  let from = query.from;
  while (from) {
    const part = await read("statement-totals", { ...query, from }).catch(() => null);
    if (!part || !place.isConnected) return null;
    for (const [name, value] of Object.entries(part.totals)) totals[name] = (totals[name] ?? 0) + value;
    from = part.next;
  }
  if (isClosed) closedPeriods.set(key, totals);
  return totals;
}
