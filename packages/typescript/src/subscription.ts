/** A plain subscription: the queue between a feed and the application. */

import { type Abortable, Condition, onAbort } from "./async.js";
import { checkOptions, closedError } from "./errors.js";
import {
  type Delivery,
  type Gap,
  type ReceiveOptions,
  type Receiver,
  type WireEvent,
  deliveryOf,
  iterate,
  warnAboutGap,
} from "./event.js";
import type { Validation, WireFilter } from "./filter.js";

export interface SubscribeOptions extends ReceiveOptions {
  /** First replays the durable events since a time, a duration such as `"2h"`, an event id or a `resumeToken`. */
  since?: Date | string | undefined;
  /**
   * Receives the id of a broker that a gap has reported as `unreachable`, once its events have arrived. Some may still
   * be queued. If it throws, `next` throws that error.
   */
  onComplete?: (source: string) => void;
}

/** A plain subscription. It reconnects by itself, and then receives the durable events that it has missed. */
export interface Subscription<T> extends Receiver<Delivery<T>> {
  /** The position after the last event that `next` has returned. Pass it as `since` to continue from there. */
  readonly resumeToken: string;
}

/** With this many unread events, a feed stops reading, or drops events if it serves other subscriptions too. */
const MAX_QUEUED_EVENTS = 10_000;
/** A new stream can repeat recent events. This many ids are remembered to recognize them. */
const REMEMBERED_IDS = 4_096;

/** Returns the default `onGap`. It warns only once about quiet streams, which every `subscribe` can replace. */
function gapLogger(): (gap: Gap) => void {
  let hasWarned = false;
  return (gap) => {
    const isRoutine = gap.kind === "replaced" && !gap.lagging;
    if (!(isRoutine && hasWarned)) warnAboutGap(gap);
    hasWarned ||= isRoutine;
  };
}

export class QueuedSubscription<T = unknown> implements Subscription<T> {
  readonly filter: WireFilter;
  /** The filter as text without parameters. */
  readonly expanded: string;
  readonly warnings: readonly string[];
  unconfirmedBrokers: readonly string[] = [];
  resumeToken = "";
  /** Whether a stream has included the filter. */
  isActive = false;
  readonly onComplete: ((source: string) => void) | undefined;
  readonly #onGap: (gap: Gap) => void;
  readonly #onEnd: () => void;
  readonly #changed = new Condition();
  readonly #queue: (WireEvent & { position: string })[] = [];
  #recentIds = new Set<string>();
  #olderIds = new Set<string>();
  #end: { error: unknown } | "closed" | undefined;
  #removeAbortCallback = (): void => undefined;

  constructor(filter: WireFilter, { canonical, warnings }: Validation, options: SubscribeOptions, onEnd: () => void) {
    this.filter = filter;
    this.expanded = "text" in filter && Object.keys(filter.params).length === 0 ? filter.text : canonical;
    this.warnings = warnings;
    this.#onGap = options.onGap ?? gapLogger();
    this.onComplete = options.onComplete;
    this.#onEnd = onEnd;
  }

  async next(options: Abortable = {}): Promise<Delivery<T> | null> {
    checkOptions(options, ["signal"]);
    const { signal } = options;
    for (;;) {
      signal?.throwIfAborted();
      const event = this.#queue.shift();
      if (event) {
        this.resumeToken = tokenOf(event.position);
        if (this.#queue.length === MAX_QUEUED_EVENTS / 2) this.#changed.notifyAll();
        return deliveryOf<T>(event);
      }
      if (this.#end === "closed") return null;
      if (this.#end) throw this.#end.error;
      await this.#changed.wait(signal);
    }
  }

  close(): Promise<void> {
    this.#queue.length = 0;
    this.#finish("closed");
    return Promise.resolve();
  }

  [Symbol.asyncIterator](): AsyncIterator<Delivery<T>> {
    return iterate(this);
  }

  /** Waits until the subscription is active. The signal ends it, now or later. */
  async start(signal: AbortSignal | undefined): Promise<void> {
    this.#removeAbortCallback = onAbort(signal, () => {
      this.#queue.length = 0;
      this.fail(signal?.reason);
    });
    while (!this.isActive && !this.#end) await this.#changed.wait();
    if (this.#end) throw this.#end === "closed" ? closedError() : this.#end.error;
  }

  activate(position: string, unconfirmedBrokers: string[]): void {
    if (this.isActive) return;
    [this.isActive, this.resumeToken, this.unconfirmedBrokers] = [true, tokenOf(position), unconfirmedBrokers];
    this.#changed.notifyAll();
  }

  hasReceived(id: string): boolean {
    return this.#recentIds.has(id) || this.#olderIds.has(id);
  }

  get isFull(): boolean {
    return this.#queue.length >= MAX_QUEUED_EVENTS;
  }

  /** Waits until the queue has room, or until `wake` is called. */
  async waitForRoom(signal: AbortSignal): Promise<void> {
    await this.#changed.wait(signal);
  }

  wake(): void {
    this.#changed.notifyAll();
  }

  push(event: WireEvent & { position: string }): void {
    if (this.#end || this.hasReceived(event.id)) return;
    if (this.#recentIds.size === REMEMBERED_IDS) [this.#olderIds, this.#recentIds] = [this.#recentIds, new Set()];
    this.#recentIds.add(event.id);
    this.#queue.push(event);
    this.#changed.notifyAll();
  }

  reportGap(gap: Gap): void {
    try {
      if (!this.#end) this.#onGap(gap);
    } catch (error) {
      this.fail(error);
    }
  }

  reportComplete(source: string): void {
    try {
      if (!this.#end) this.onComplete?.(source);
    } catch (error) {
      this.fail(error);
    }
  }

  /** Ends the subscription. `next` throws the error after the queued events. */
  fail(error: unknown): void {
    this.#finish({ error });
  }

  #finish(end: { error: unknown } | "closed"): void {
    if (this.#end) return;
    this.#end = end;
    this.#removeAbortCallback();
    this.#changed.notifyAll();
    this.#onEnd();
  }
}

/** A stream's position can end with the sources that it waits for, which other clients would not understand. */
function tokenOf(position: string): string {
  return position.replace(/!.*/, "");
}
