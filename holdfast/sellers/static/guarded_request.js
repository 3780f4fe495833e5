// The requests that a passkey guards: all that need the password, except a withdrawal.

import { challengeOf, createPasskey, signWithPasskey } from "./authenticator.js";
import { form, Unanswered } from "./forms.js";
import { go, href } from "./navigation.js";
import { notice } from "./parts.js";
import { describeRefusal, sealRequest } from "./requests.js";
import { keep, kept, newId, post, read } from "./session.js";
import { t } from "./words.js";

const registrationName = ({ shop, seller_id }) => `registration ${shop.id} ${seller_id}`;
const mustSign = ({ passkey, password }) => Boolean(passkey?.id) && !password.is_reset;

async function newAttempt() {
  const id = newId();
  return { id, challenge: await challengeOf(id), newPasskey: null, draft: null, unanswered: null };
}

/** Send a request again. A failure says nothing about the first time, so it counts as no answer. */
const repeat = (request) => post(request).catch((error) => (error.status === 401 ? Promise.reject(error) : null));

/**
 * Return the sender of one form's request.
 *
 * A new passkey is bound to the request's id, and a signature to its sealed text. Both are kept until there is an
 * answer, so another tap continues where the last one stopped.
 */
export async function guardedRequest(type, overview) {
  let attempt = await newAttempt();

  async function register() {
    attempt.newPasskey ??= await createPasskey(attempt.challenge, overview);
  }

  async function sealAndSign(content) {
    const input = JSON.stringify(content);
    // After a failed prompt the next one opens at once, in case the browser found the first too late.
    const isLate = attempt.draft?.input !== input;
    if (isLate) {
      const latest = await read("overview");
      const request = await sealRequest({ type, id: attempt.id, ...content }, overview, latest.sealing_key);
      if (!mustSign(latest)) return request;
      attempt.draft = { input, latest, request, challenge: await challengeOf(request.data.sealed) };
    }
    const { latest, request, challenge } = attempt.draft;
    const passkey_signature = await signWithPasskey(challenge, latest, { isLate });
    return { ...request, data: { ...request.data, passkey_signature } };
  }

  async function sendFirst({ data, secret }, registers) {
    if (registers) await register();
    const request = await sealAndSign({
      data,
      secret: registers ? { ...secret, new_passkey: attempt.newPasskey } : secret,
    });
    if (registers) keep(registrationName(overview), { request, replaces: overview.passkey.id });
    const answer = await post(request).catch((error) => {
      // It was refused before it was published, unless the link ended during the wait.
      if (registers && error.status !== 401) keep(registrationName(overview), null);
      throw error;
    });
    if (!answer && (registers || request.data.passkey_signature)) attempt.unanswered = request;
    return answer;
  }

  /** Return the answer. `contentFor` gives `data` and `secret` for an id; `registers` adds a new passkey. */
  async function send(contentFor, { registers = false } = {}) {
    const answer = await (attempt.unanswered
      ? repeat(attempt.unanswered)
      : sendFirst(contentFor(attempt.id), registers));
    if (!answer && attempt.unanswered) throw new Unanswered(t("passkey.unanswered"), { locksForm: true });
    if (registers) keep(registrationName(overview), null);
    // A rejection is final for its id.
    attempt = await newAttempt();
    if (!answer) throw new Unanswered(t("failure.unanswered"));
    return answer;
  }

  return { register, send, hasNewPasskey: () => Boolean(attempt.newPasskey) };
}

/** If this tab has left a registration unanswered, return what to show in place of a form for a second one. */
export function findUnansweredRegistration(overview) {
  const name = registrationName(overview);
  const sent = kept(name);
  if (!sent) return null;
  if (sent.replaces !== overview.passkey?.id) {
    keep(name, null);
    return null;
  }
  async function sendAgain() {
    const answer = await repeat(sent.request);
    if (!answer) throw new Unanswered(t("passkey.unanswered"));
    keep(name, null);
    if (answer.accepted) return go(href("/passkey"));
    go(location.hash, notice("bad", describeRefusal(answer.reason, overview)));
  }
  return form(notice("wait", t("passkey.sent")), t("passkey.check"), sendAgain);
}
