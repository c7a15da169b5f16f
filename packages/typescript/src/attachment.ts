/** One consumer at the gateway. It ends with the broker's process, so a `Consumer` can have several in succession. */

import { type Abortable, Condition, Scope, abortable } from "./async.js";
import { EnrouteError, NotFoundError } from "./errors.js";
import type { TraceContext, WireEvent, WireGap } from "./event.js";
import { stringify } from "./json.js";
import type { Call, Transport } from "./transport.js";

/** An event of a consumer. Numbers count from 1 within an attachment. */
export interface NumberedEvent extends WireEvent {
  number: number;
  redeliveries?: number;
  request?: boolean;
}

export interface Fetched {
  events: NumberedEvent[];
  gaps: WireGap[];
  /** The total of dropped events. */
  lost: number;
}

/** The optional fields of a rejection. With `names`, the other names of a set's message are acknowledged. */
export interface NackFields {
  names?: string[];
  delay?: string | undefined;
  dead_letter?: true;
}

/** The acknowledgements and rejections of one call. */
class Settlement {
  readonly ack: number[] = [];
  readonly nack: ({ number: number; reason: string | undefined } & NackFields)[] = [];
  /** Whether it has failed names. Several such lists could exceed the size of a call. */
  hasNames = false;
  readonly isConfirmed = Promise.withResolvers<boolean>();
}

/** The time for which a fetch waits at the gateway, which allows 25 s. */
const FETCH_WAIT = 20_000;
/** The most events that one call settles. */
const MAX_SETTLEMENT = 1_000;

export function isExpired(error: unknown): error is NotFoundError {
  return error instanceof NotFoundError && error.kind === "no_consumer";
}

export class Attachment {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #scope: Scope;
  readonly #onEnd: (error: unknown) => void;
  /** Settlements that are collected while an earlier one is in transit. */
  readonly #settlements: Settlement[] = [];
  readonly #settled = new Condition();
  readonly #heartbeat: ReturnType<typeof setInterval>;
  #isSettling = false;
  /** The number of the last fetched event. */
  #after = 0;

  /** `onEnd` is called if the gateway ends the consumer. */
  constructor(transport: Transport, id: string, ackWait: number, onEnd: (error: unknown) => void) {
    this.#transport = transport;
    this.#path = `v1/consumers/${encodeURIComponent(id)}`;
    this.#scope = new Scope(transport.signal);
    this.#onEnd = onEnd;
    // An empty settlement keeps the consumer alive while the application works on an event.
    this.#heartbeat = setInterval(() => void (this.#isSettling || this.#settle(() => undefined)), ackWait / 4);
    // In Node, the heartbeat alone does not keep the process running.
    (this.#heartbeat as { unref?: () => void }).unref?.();
  }

  /** Aborts when the attachment ends. */
  get signal(): AbortSignal {
    return this.#scope.signal;
  }

  get hasEnded(): boolean {
    return this.#scope.signal.aborted;
  }

  /** Waits for up to `max` events. Returns `null` if the attachment has ended. */
  async fetch(max: number): Promise<Fetched | null> {
    try {
      const fetched = await this.#post({ after: this.#after, max, wait: `${FETCH_WAIT}ms` }, { wait: FETCH_WAIT });
      this.#after = fetched.events.at(-1)?.number ?? this.#after;
      return fetched;
    } catch (error) {
      this.#fail(error);
      return null;
    }
  }

  ack(number: number): Promise<boolean> {
    return this.#settle((settlement) => settlement.ack.push(number));
  }

  nack(number: number, reason: string | undefined, fields: NackFields = {}): Promise<boolean> {
    return this.#settle((settlement) => {
      settlement.nack.push({ number, reason, ...fields });
      settlement.hasNames ||= fields.names !== undefined;
    });
  }

  /** A reply has a call of its own, because the broker can refuse it, which must not affect other events. */
  async reply(number: number, event: object, { signal, ...headers }: Abortable & TraceContext): Promise<boolean> {
    signal?.throwIfAborted();
    try {
      await abortable(this.#post({ replies: [{ number, event }], max: 0 }, { headers }), signal);
      return true;
    } catch (error) {
      signal?.throwIfAborted();
      if (isExpired(error)) this.#fail(error);
      if (this.hasEnded) return false;
      throw error;
    }
  }

  /** Sends the remaining acknowledgements and leaves. If that fails, the consumer expires at the gateway instead. */
  async leave(signal: AbortSignal): Promise<void> {
    try {
      while (this.#isSettling) await this.#settled.wait(signal);
      if (this.hasEnded) return;
      await this.#transport.json({ method: "DELETE", path: this.#path, isIdempotent: true, retryTimeout: 0, signal });
    } catch (error) {
      if (!(error instanceof EnrouteError) && !signal.aborted) throw error;
    } finally {
      this.#end();
    }
  }

  #settle(add: (settlement: Settlement) => void): Promise<boolean> {
    if (this.hasEnded) return Promise.resolve(false);
    let settlement = this.#settlements.at(-1);
    if (!settlement || settlement.hasNames || settlement.ack.length + settlement.nack.length >= MAX_SETTLEMENT) {
      this.#settlements.push((settlement = new Settlement()));
    }
    add(settlement);
    if (!this.#isSettling) void this.#sendSettlements();
    return settlement.isConfirmed.promise;
  }

  async #sendSettlements(): Promise<void> {
    this.#isSettling = true;
    for (let next = this.#settlements.shift(); next; next = this.#settlements.shift()) {
      try {
        await this.#post({ ack: next.ack, nack: next.nack, max: 0 });
        next.isConfirmed.resolve(true);
      } catch (error) {
        this.#fail(error);
        next.isConfirmed.resolve(false);
      }
    }
    this.#isSettling = false;
    this.#settled.notifyAll();
  }

  #post(body: object, rest: Pick<Call, "wait" | "headers"> = {}): Promise<Fetched> {
    const call = { method: "POST", path: this.#path, body: stringify(body), isIdempotent: true, ...rest } as const;
    return this.#transport.json({ ...call, retryTimeout: Infinity, isEstablished: true, signal: this.#scope.signal });
  }

  #fail(error: unknown): void {
    if (this.hasEnded) return;
    this.#end();
    this.#onEnd(error);
  }

  #end(): void {
    clearInterval(this.#heartbeat);
    this.#scope.abort();
    this.#scope.release();
  }
}
