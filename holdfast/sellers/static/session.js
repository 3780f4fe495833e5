// The link's token, and the calls to the server that carry it.

const ANSWER_PATIENCE_MS = 45_000;
const CALL_PATIENCE_MS = 35_000;
const RETRY_MS = 1_500;

/** A call that failed; `status` is 0 if the server was not reached. */
export class CallFailed extends Error {
  constructor(status) {
    super(`status ${status}`);
    this.status = status;
  }
}

const memory = new Map();

/** Keep a value for this tab, across reloads if the browser allows it. Never an unsealed password or account. */
export function keep(name, value) {
  memory.set(name, value);
  try {
    sessionStorage.setItem(name, JSON.stringify(value));
  } catch {
    // Storage is blocked; the value lasts until a reload, as the token then does.
  }
}

export function kept(name) {
  try {
    return memory.has(name) ? memory.get(name) : JSON.parse(sessionStorage.getItem(name));
  } catch {
    return null;
  }
}

/** Move a token out of the address, so that it is not bookmarked or shared. */
export function takeToken() {
  const given = location.hash.slice(1);
  if (!given || given.startsWith("/")) return;
  keep("token", /^[!-~]+$/.test(given) ? given : null);
  keep("link", null);
  keep("unsent", null);
  history.replaceState(null, "", "/#/");
}

async function call(path, options = {}) {
  if (!kept("token")) throw new CallFailed(401);
  const headers = { Authorization: `Bearer ${kept("token")}`, ...options.headers };
  const signal = AbortSignal.timeout?.(CALL_PATIENCE_MS);
  const response = await fetch(path, { ...options, headers, signal }).catch(() => null);
  if (!response?.ok) throw new CallFailed(response?.status ?? 0);
  return response;
}

export function withQuery(path, parameters = {}) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return query ? `${path}?${query}` : path;
}

export const read = async (name, parameters) => (await call(withQuery(`/api/${name}`, parameters))).json();
export const readFile = async (name, parameters) =>
  (await call(withQuery(`/api/${name}`, parameters))).blob();

export function newId() {
  const bytes = [...crypto.getRandomValues(new Uint8Array(16))];
  return `page-${bytes.map((one) => one.toString(16).padStart(2, "0")).join("")}`;
}

/** The ids of the requests that this tab has sent and that have no answer, so they may still take effect. */
export const unansweredIds = () => kept("unanswered") ?? [];
export const isUnanswered = (id) => unansweredIds().includes(id);

export function closeRequest(id) {
  const others = unansweredIds().filter((other) => other !== id);
  keep("unanswered", others);
}

/** Send a request until it is answered. Return null if its outcome is still open; its id makes repeats safe. */
export async function post(request) {
  const options = {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(request),
  };
  const deadline = performance.now() + ANSWER_PATIENCE_MS;
  while (performance.now() < deadline) {
    const isRepeat = isUnanswered(request.id);
    if (!isRepeat) keep("unanswered", [...unansweredIds(), request.id]);
    try {
      const response = await call("/api/requests", options);
      if (response.status === 200) {
        const answer = await response.json();
        closeRequest(request.id);
        if (answer.accepted) keep("unsent", null);
        return answer;
      }
    } catch (error) {
      // The refusal of a repeat says nothing about the first attempt.
      const wasNeverPublished = !isRepeat && error.status >= 400 && error.status < 500;
      if (wasNeverPublished) closeRequest(request.id);
      if (wasNeverPublished || error.status === 401) throw error;
    }
    await new Promise((resume) => setTimeout(resume, RETRY_MS));
  }
  return null;
}
