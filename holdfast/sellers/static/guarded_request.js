// The requests that a passkey guards: all that need the password, except a withdrawal.

import { challengeOf, createPasskey, signWithPasskey } from "./authenticator.js";
import { form, Unanswered } from "./forms.js";
import { go } from "./navigation.js";
import { credentialsOf, requireCurrent } from "./outdated.js";
import { notice } from "./parts.js";
import { describeRefusal, sealRequest } from "./requests.js";
import { closeRequest, isUnanswered, keep, kept, newId, post } from "./session.js";
import { t } from "./words.js";

const sentName = (type, { shop, seller_id }) => `${type} ${shop.id} ${seller_id}`;
const mustSign = ({ passkey, password }) => Boolean(passkey?.id) && !password.is_reset;

async function newAttempt() {
  const id = newId();
  return { id, challenge: await challengeOf(id), newPasskey: null, draft: null, request: null };
}

/** Send a request, or send it again, and return its answer. Until it has one, the tab keeps it across reloads. */
async function deliver(request, overview) {
  const name = sentName(request.type, overview);
  keep(name, { request, credentials: credentialsOf(overview) });
  try {
    const answer = await post(request);
    if (!answer) throw new Unanswered(t("unanswered.repeat"), { locksForm: true });
    return answer;
  } finally {
    if (!isUnanswered(request.id)) keep(name, null);
  }
}

/**
 * Return the sender of one form's request.
 *
 * A request keeps its id and its sealed text until there is an answer, so it is made once however often it is sent.
 * A new passkey is bound to that id, and a signature to that text, so another tap continues where the last one stopped.
 */
export async function guardedRequest(type, overview) {
  let attempt = await newAttempt();

  async function register() {
    attempt.newPasskey ??= await createPasskey(attempt.challenge, overview);
  }

  async function readLatest(warnings) {
    const latest = await requireCurrent(overview, warnings);
    // Another tab may have sent this very account, or the first password.
    if (type === "seller.enrolled" && latest.has_waiting_change) throw new Unanswered(t("unanswered.earlier"));
    return latest;
  }

  async function sealAndSign(content, warnings) {
    const input = JSON.stringify(content);
    // After a failed prompt the next one opens at once, in case the browser found the first too late.
    const isLate = attempt.draft?.input !== input;
    if (isLate) {
      const latest = await readLatest(warnings);
      const request = await sealRequest({ type, id: attempt.id, ...content }, overview, latest.sealing_key);
      if (!mustSign(latest)) return request;
      attempt.draft = { input, latest, request, challenge: await challengeOf(request.data.sealed) };
    }
    const { latest, request, challenge } = attempt.draft;
    const passkey_signature = await signWithPasskey(challenge, latest, { isLate });
    if (!isLate) await readLatest(warnings);
    return { ...request, data: { ...request.data, passkey_signature } };
  }

  async function prepare({ data, secret }, { registers, warnings }) {
    if (registers) await register();
    return sealAndSign({ data, secret: registers ? { ...secret, new_passkey: attempt.newPasskey } : secret }, warnings);
  }

  /**
   * Return the answer. `contentFor` gives `data` and `secret` for an id. Of the options, `registers` adds a new
   * passkey, and `warnings` are the form's.
   */
  async function send(contentFor, options = {}) {
    if (!isUnanswered(attempt.id)) attempt.request = await prepare(contentFor(attempt.id), options);
    const answer = await deliver(attempt.request, overview);
    // A rejection is final for its id.
    attempt = await newAttempt();
    return answer;
  }

  return { register, send, hasNewPasskey: () => Boolean(attempt.newPasskey) };
}

/**
 * If this tab has left a request of this type unanswered, return what to show in place of a form for a second one,
 * which would add an account or a passkey twice, or count as a wrong password. `finish` follows its acceptance.
 */
export function findUnansweredRequest(type, overview, finish) {
  const name = sentName(type, overview);
  const sent = kept(name);
  if (!sent) return null;
  // It has taken effect, or its password or passkey is no longer the seller's.
  if (sent.credentials !== credentialsOf(overview)) {
    closeRequest(sent.request.id);
    keep(name, null);
    return null;
  }
  async function sendAgain() {
    const answer = await deliver(sent.request, overview);
    if (answer.accepted) return finish();
    go(location.hash, notice("bad", describeRefusal(answer.reason, overview)));
  }
  return form(notice("wait", t("unanswered.sent")), t("unanswered.check"), sendAgain);
}
