/** Consumers of durable subscriptions, members of queue groups, and responders. */

import { type Abortable, Condition, Scope, abortable, onAbort } from "./async.js";
import { Attachment, type Fetched, type NackFields, type NumberedEvent, isExpired } from "./attachment.js";
import { ConnectionError, InvalidInputError, checkOptions, closedError } from "./errors.js";
import {
  type Delivery,
  type Gap,
  type ReceiveOptions,
  type Receiver,
  type TraceContext,
  deliveryOf,
  iterate,
  warnAboutGap,
} from "./event.js";
import { type Filter, filterFields } from "./filter.js";
import { Jobs } from "./jobs.js";
import { type JsonObject, stringify, stringifyEvent } from "./json.js";
import { Outcomes } from "./recipients.js";
import { type Transport, atLeast, durationText } from "./transport.js";

export interface ConsumerOptions extends ReceiveOptions {
  /** The broker ends a consumer whose process is silent for this many milliseconds. Default: 30,000. */
  ackWait?: number;
}

export interface DurableOptions extends ConsumerOptions {
  /** The most unacknowledged events. Default: 16 for shared consumers and groups, otherwise 4,096. */
  maxInFlight?: number;
  /** Narrows or replaces the stored filter, or changes the key, even if that discards waiting events. */
  force?: boolean;
}

export interface SharedOptions extends DurableOptions {
  /** The ordering key: events with the same value of this attribute are processed in order. */
  key?: string;
  /** Rejects an event that is not settled within this many milliseconds after `next` has returned it. Default: none. */
  jobTimeout?: number;
}

export type GroupOptions = Omit<SharedOptions, "force" | "jobTimeout">;

/** An event of a durable subscription. */
export interface DurableMessage<T = JsonObject> extends Delivery<T> {
  /**
   * Acknowledges the event. If the subscription is not shared, this acknowledges all earlier events too.
   *
   * Resolves to `true` when the broker has confirmed it, and to `false` if the consumer has ended or reconnected in the
   * meantime, so that the event may be redelivered. Only the signal can make it reject, so you need not await it.
   */
  ack(options?: Abortable): Promise<boolean>;
}

/** The choice of a rejected event's next attempt. */
export interface NackOptions extends Abortable {
  /**
   * The milliseconds until the next attempt, instead of the backoff. The delay is at most 24 hours, and a restart of
   * the broker ends it early. Later events with the same ordering key wait too.
   */
  delay?: number | undefined;
  /** Makes the event a dead letter, as if this were its last attempt. */
  deadLetter?: boolean | undefined;
}

/** An event of a shared durable subscription. Closing the consumer rejects it, unless it has been settled. */
export interface SharedMessage<T = JsonObject> extends DurableMessage<T> {
  /** The number of earlier deliveries. */
  redeliveries: number;
  /**
   * Rejects the event, which is redelivered after a delay or becomes a dead letter. Resolves like `ack`. Invalid or
   * unsupported options give an `InvalidInputError`, and leave the event unsettled.
   */
  nack(reason?: string, options?: Abortable | NackOptions): Promise<boolean>;
  /**
   * Leaves the event unprocessed without using up a delivery attempt. Call it before you close the consumer or leave
   * its loop. The event stays in flight until then, and goes to another consumer.
   */
  release(): void;
}

/** A request. */
export interface RequestMessage<T = JsonObject> extends Delivery<T> {
  /** Sends the reply, which also acknowledges the request. Resolves to `false` if the connection was lost before. */
  reply(event: object, options?: Abortable & TraceContext): Promise<boolean>;
}

/** An event of a queue group. It counts against `maxInFlight` until you acknowledge it or reply. */
export interface GroupMessage<T = JsonObject> extends DurableMessage<T>, RequestMessage<T> {
  isRequest: boolean;
}

type Message<T> = SharedMessage<T> & GroupMessage<T>;

/** The source of a consumer's events. Without `durable` or `group`, the consumer receives only requests. */
export interface Target {
  filter: string | Filter | undefined;
  durable?: string;
  shared?: boolean;
  group?: string;
}

const DEFAULT_ACK_WAIT = 30_000;
const FETCH_EVENTS = 1_000;
/** `close` waits this long for the broker to confirm the remaining acknowledgements. */
const CLOSE_TIMEOUT = 10_000;
/** A nack's reason is cut to this length, because an error's text can be very long. */
const MAX_REASON_LENGTH = 1_000;
const MAX_NACK_DELAY = 24 * 3_600_000;

function reasonText(reason: unknown): string | undefined {
  if (reason === undefined) return undefined;
  const printable = reason as { toString(): string };
  // The cut can split a surrogate pair, which the broker would refuse.
  return String(printable).slice(0, MAX_REASON_LENGTH).replace(/\p{Surrogate}/gu, "\ufffd");
}

function retryFields(options: NackOptions): NackFields {
  if (typeof options !== "object" || "dead_letter" in options) {
    const hint = "pass `{ delay }` or `{ deadLetter: true }`";
    throw new InvalidInputError("option", "these are not the options of a nack", hint);
  }
  const { delay, deadLetter } = options;
  if (delay === undefined && !deadLetter) return {};
  if (delay !== undefined && deadLetter) {
    throw new InvalidInputError("option", "a nack has either `delay` or `deadLetter`", "omit one of them");
  }
  if (delay !== undefined && delay > MAX_NACK_DELAY) {
    throw new InvalidInputError("option", `delay is ${delay}`, `pass at most ${MAX_NACK_DELAY}, which is 24 hours`);
  }
  return deadLetter ? { dead_letter: true } : { delay: durationText("delay", delay) };
}

function messageOf<T>(event: NumberedEvent, attachment: Attachment, target: Target, jobs: Jobs): Message<T> {
  const { number, redeliveries = 0, request: isRequest = false } = event;
  const outcomes = target.shared && event.matched ? new Outcomes(event.matched) : undefined;
  const sendAck = (): Promise<boolean> => {
    const failed = outcomes?.finish() ?? [];
    if (failed[0] === undefined) return attachment.ack(number);
    return attachment.nack(number, reasonText(outcomes?.failed.get(failed[0])), { names: failed });
  };
  const members: Omit<Message<T>, keyof Delivery<T>> = {
    redeliveries,
    isRequest,
    ack: ({ signal } = {}) => abortable(jobs.settle(message, sendAck), signal),
    async nack(reason, options = {}) {
      if (!target.shared) throw new InvalidInputError("not_shared", "this event cannot be rejected", "use shared()");
      const fields = retryFields(options);
      return abortable(jobs.settle(message, () => attachment.nack(number, reasonText(reason), fields)), options.signal);
    },
    release() {
      if (!target.shared) throw new InvalidInputError("not_shared", "this event cannot be released", "use shared()");
      jobs.release(message);
    },
    async reply(reply, options = {}) {
      checkOptions(options, ["signal", "traceparent", "tracestate"]);
      if (!isRequest) throw new InvalidInputError("not_a_request", "the event is not a request", "check `isRequest`");
      stringifyEvent(reply);
      return attachment.reply(number, reply, options);
    },
  };
  const message: Message<T> = Object.assign(deliveryOf<T>(event), members);
  return outcomes ? Object.defineProperties(message, outcomes.members) : message;
}

/** Fetches events on demand, and attaches again when the gateway has forgotten the consumer. */
export class Consumer<T> implements Receiver<Message<T>> {
  warnings: readonly string[] = [];
  unconfirmedBrokers: readonly string[] = [];
  readonly #transport: Transport;
  readonly #target: Target;
  readonly #options: SharedOptions;
  readonly #scope: Scope;
  readonly #onClosed: () => void;
  readonly #releaseConnection: () => void;
  readonly #changed = new Condition();
  readonly #queue: Message<T>[] = [];
  readonly #jobs: Jobs;
  #attachment: Attachment | undefined;
  /** Resolves when the previous attachment has left. */
  #detached: Promise<void> | undefined;
  /** Whether a fetch or an attempt to attach is running. */
  #isBusy = false;
  #lost = 0;
  /** The gaps of the last response, which the next one can repeat. */
  #recentGaps = new Set<string>();
  #end: { error: unknown } | "closed" | undefined;
  #closing: Promise<void> | undefined;
  #removeAbortCallback = (): void => undefined;

  constructor(transport: Transport, target: Target, options: SharedOptions, onClosed: () => void) {
    this.#jobs = new Jobs(atLeast(1, "jobTimeout", options.jobTimeout ?? Infinity), () => this.#detach());
    this.#releaseConnection = transport.reserveConnection();
    this.#transport = transport;
    this.#target = target;
    this.#options = options;
    this.#scope = new Scope(transport.signal);
    this.#onClosed = onClosed;
  }

  /** Attaches for the first time. */
  async start(): Promise<void> {
    const { signal } = this.#options;
    this.#removeAbortCallback = onAbort(signal, () => void this.#finish({ error: signal?.reason }));
    try {
      await this.#attach(true);
    } catch (error) {
      void this.#finish({ error });
      signal?.throwIfAborted();
      throw error;
    }
  }

  async next(options: Abortable = {}): Promise<Message<T> | null> {
    checkOptions(options, ["signal"]);
    const { signal } = options;
    for (;;) {
      signal?.throwIfAborted();
      if (this.#end === "closed") return null;
      if (this.#end) throw this.#end.error;
      const message = this.#queue.shift();
      if (message && this.#target.shared) this.#jobs.start(message);
      if (message) return message;
      // The fetch outlives this call, so that an abort loses nothing.
      void this.#advance();
      await this.#changed.wait(signal);
    }
  }

  close({ signal }: Abortable = {}): Promise<void> {
    return abortable(this.#finish("closed"), signal);
  }

  [Symbol.asyncIterator](): AsyncIterator<Message<T>> {
    return iterate(this);
  }

  /** Attaches if necessary, and otherwise fetches. */
  async #advance(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    try {
      const attachment = this.#attachment;
      if (attachment && !attachment.hasEnded) {
        // A group loses the events that a leaving member has fetched, so a member fetches only what it will start.
        const fetched = await attachment.fetch(this.#target.group === undefined ? FETCH_EVENTS : 1);
        if (fetched && !attachment.hasEnded && attachment === this.#attachment) this.#accept(fetched, attachment);
      } else {
        await this.#detached;
        await this.#attach(false);
      }
    } catch (error) {
      void this.#finish({ error });
    } finally {
      this.#isBusy = false;
      this.#changed.notifyAll();
    }
  }

  async #attach(isFirst: boolean): Promise<void> {
    const { params, maxInFlight, key, force, ackWait = DEFAULT_ACK_WAIT } = this.#options;
    // A returning consumer must neither undo an administrator's changes nor create a deleted subscription again.
    const isReturning = !isFirst && this.#target.durable !== undefined;
    const definition = {
      ...this.#target,
      ...(isReturning ? { filter: undefined } : { ...filterFields(this.#target.filter, params), key, force }),
      max_in_flight: maxInFlight,
      ack_wait: durationText("ackWait", ackWait),
      document: true,
      attributes: true,
    };
    type Created = { id: string; missing: string[]; warnings: string[] };
    const { body: created, headers } = await this.#transport.jsonWithHeaders<Created>({
      method: "POST",
      path: "v1/consumers",
      body: stringify(definition),
      isIdempotent: true,
      retryTimeout: isFirst ? this.#transport.retryTimeout : Infinity,
      isEstablished: !isFirst,
      signal: this.#scope.signal,
    });
    if (isFirst) [this.warnings, this.unconfirmedBrokers] = [created.warnings, created.missing];
    this.#lost = 0;
    this.#attachment = new Attachment(this.#transport, created.id, ackWait, (error) => this.#onDetached(error));
    this.#transport.keepLease(headers, this.#attachment.signal);
  }

  /** Leaves the gateway, which returns the prefetched events without counting an attempt. `next` attaches again. */
  #detach(): void {
    this.#queue.length = 0;
    this.#detached = this.#attachment?.leave(AbortSignal.timeout(CLOSE_TIMEOUT)) ?? this.#detached;
    this.#attachment = undefined;
  }

  #onDetached(error: unknown): void {
    if (this.#end) return;
    if (!isExpired(error)) return void this.#finish({ error });
    // A durable subscription redelivers the queued events, and queued requests can no longer be answered.
    if (this.#target.group === undefined) this.#queue.length = 0;
    if (this.#target.durable !== undefined) return;
    const cause = new ConnectionError(
      "connection",
      error.message,
      "use a durable subscription to lose no event",
      error,
    );
    try {
      this.#reportGap({ kind: "disconnected", cause });
    } catch (thrown) {
      void this.#finish({ error: thrown });
    }
  }

  #accept({ events, gaps, lost }: Fetched, attachment: Attachment): void {
    const known = this.#recentGaps;
    this.#recentGaps = new Set(gaps.map((gap) => JSON.stringify(gap)));
    for (const gap of gaps) {
      if (!known.has(JSON.stringify(gap))) this.#reportGap({ kind: "missing", ...gap });
    }
    if (lost > this.#lost) this.#reportGap({ kind: "dropped", count: lost - this.#lost });
    this.#lost = lost;
    const wantsAll = this.#target.durable !== undefined || this.#target.group !== undefined;
    for (const event of events) {
      if (wantsAll || event.request) this.#queue.push(messageOf(event, attachment, this.#target, this.#jobs));
    }
  }

  #reportGap(gap: Gap): void {
    (this.#options.onGap ?? warnAboutGap)(gap);
  }

  #finish(end: { error: unknown } | "closed"): Promise<void> {
    this.#end ??= end;
    this.#changed.notifyAll();
    return (this.#closing ??= this.#leave());
  }

  async #leave(): Promise<void> {
    this.#removeAbortCallback();
    // An iterator cannot tell an exception from a `break`, and a job that always throws must become a dead letter.
    this.#jobs.rejectAll("the consumer was closed before it had settled the event");
    this.#detach();
    this.#scope.abort(closedError());
    this.#scope.release();
    try {
      await this.#detached;
    } finally {
      this.#releaseConnection();
      this.#onClosed();
    }
  }
}
