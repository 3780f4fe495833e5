// Moving between screens. A screen's address is in the fragment, such as #/payout?id=w-1.

import { withQuery } from "./session.js";

export const href = (path, parameters) => `#${withQuery(path, parameters)}`;

let message = null;

/** Replace the current screen, so that Back never returns to a form that was sent. */
export function go(address, nextMessage = null) {
  message = nextMessage;
  history.replaceState(null, "", address);
  dispatchEvent(new Event("hashchange"));
}

/** Return, once, the notice that `go` left for this screen. */
export function takeMessage() {
  const taken = message;
  message = null;
  return taken;
}
