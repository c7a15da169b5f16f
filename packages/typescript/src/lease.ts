/** A stream or a consumer ends with its token, unless its lease is renewed with a newer one. */

import { MAX_TIMEOUT, sleep } from "./async.js";
import { EnrouteError } from "./errors.js";

/** Browsers run the timers of a hidden tab only once a minute. */
const MAX_MARGIN = 120_000;
const MIN_DELAY = 100;

/**
 * Renews the lease in a response's headers, if there is one, until the signal aborts. `renew` returns the new lifetime.
 * If it keeps failing, the gateway ends the stream, and the reconnection reports the cause.
 */
export async function keepLease(
  headers: Headers,
  signal: AbortSignal,
  renew: (id: string) => Promise<number>,
): Promise<void> {
  const id = headers.get("enroute-lease");
  let expiresAt = Date.now() + Number(headers.get("enroute-expires-in-ms"));
  while (id && !signal.aborted && Date.now() < expiresAt) {
    const remaining = expiresAt - Date.now();
    const delay = Math.min(Math.max(remaining / 2, remaining - MAX_MARGIN, MIN_DELAY), MAX_TIMEOUT);
    try {
      await sleep(delay, signal, { isBackground: true });
      expiresAt = Date.now() + (await renew(id));
    } catch (error) {
      if (error instanceof EnrouteError && error.kind === "rights_changed") return;
    }
  }
}
