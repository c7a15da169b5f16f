/**
 * A feed keeps one stream open for one or more plain subscriptions.
 *
 * The filters of a stream are fixed, so adding or removing a subscription needs a handover to a new stream:
 *
 * 1. The new stream is opened while the old one still delivers. Its events are held back.
 * 2. The old stream has caught up when both have carried the same event, or when it has been quiet for a while.
 * 3. It is then closed, and the held events are delivered, except those that a subscription already has. Only a common
 *    event proves that nothing is lost, because a stalled stream is quiet too. Without one, a gap is reported.
 *
 * A failed stream is resumed from its position before any handover, because a new stream starts in the present.
 */

import { Condition, Scope, sleep } from "./async.js";
import { ConnectionError, InvalidInputError } from "./errors.js";
import { type FilterRequest, sendFilters } from "./filter.js";
import { EventStream, type StreamItem } from "./stream.js";
import type { QueuedSubscription } from "./subscription.js";
import type { Transport } from "./transport.js";

/** The broker's limit on the filters of a stream. */
const MAX_SUBSCRIPTIONS = 100;
/** An old stream counts as quiet after this time, plus the time that the new one took to open. */
const QUIET_TIME = 250;
/** The pause before a stream is resumed, in case the gateway ends every stream immediately. */
const RESUME_DELAY = 100;
/** The longest handover. A stream that carries only events of removed subscriptions never overlaps or falls quiet. */
const MAX_DRAIN_TIME = 5_000;
/** The new stream is not read while this many of its items are held back. */
const MAX_HELD_ITEMS = 10_000;

/** A stream, and the subscriptions that its filters belong to, in order. */
interface Source {
  stream: EventStream;
  subscriptions: QueuedSubscription[];
  /** The items that are held back during a handover, or `null` if the source delivers. */
  held: StreamItem[] | null;
  /** The events that the broker has dropped from this stream so far. */
  lost: number;
  lastReadAt: number;
  /** Whether a handover waits for this source, which must then be read even if a queue is full. */
  isDraining?: boolean;
  failure?: ConnectionError;
}

export class Feed {
  readonly #transport: Transport;
  readonly #since: string | undefined;
  readonly #subscriptions = new Set<QueuedSubscription>();
  readonly #changed = new Condition();
  readonly #scope: Scope;
  readonly #releaseConnection: () => void;
  /** Whether subscriptions have been added or removed since the last handover began. */
  #isOutdated = false;
  #current: Source | undefined;

  constructor(transport: Transport, since?: string) {
    this.#releaseConnection = transport.reserveStream();
    this.#transport = transport;
    this.#since = since;
    this.#scope = new Scope(transport.signal);
    void this.#run();
  }

  /** Whether another subscription can join. A replay cannot be shared, because it has a position of its own. */
  get hasRoom(): boolean {
    return !this.#scope.signal.aborted && this.#since === undefined && this.#subscriptions.size < MAX_SUBSCRIPTIONS;
  }

  add(subscription: QueuedSubscription): void {
    for (const other of this.#subscriptions) other.wake();
    this.#subscriptions.add(subscription);
    this.#isOutdated = true;
    this.#changed.notifyAll();
  }

  remove(subscription: QueuedSubscription): void {
    this.#subscriptions.delete(subscription);
    this.#isOutdated = true;
    this.#changed.notifyAll();
    if (this.#subscriptions.size > 0) return;
    this.#scope.abort();
    this.#scope.release();
    this.#releaseConnection();
  }

  async #run(): Promise<void> {
    try {
      for (;;) {
        if (this.#current?.failure) await this.#resume(this.#current, this.#current.failure);
        else if (this.#isOutdated) await this.#handOver();
        else await this.#changed.wait(this.#scope.signal);
      }
    } catch (error) {
      for (const subscription of this.#subscriptions) subscription.fail(error);
    }
  }

  async #resume(failed: Source, cause: ConnectionError): Promise<void> {
    for (const subscription of failed.subscriptions) subscription.reportGap({ kind: "disconnected", cause });
    this.#current = undefined;
    while (!this.#current) {
      await sleep(RESUME_DELAY, this.#scope.signal);
      const remaining = failed.subscriptions.filter((subscription) => this.#subscriptions.has(subscription));
      if (remaining.length === 0) return;
      try {
        this.#current = this.#startReading(await this.#open(remaining, failed.stream.position), remaining, null);
      } catch (error) {
        await this.#failRefused(remaining, error);
      }
    }
  }

  async #handOver(): Promise<void> {
    this.#isOutdated = false;
    const [subscriptions, old, startedAt] = [[...this.#subscriptions], this.#current, performance.now()];
    let stream: EventStream;
    try {
      stream = await this.#open(subscriptions);
    } catch (error) {
      // The old stream goes on serving the active subscriptions.
      const added = subscriptions.filter((subscription) => !subscription.isActive);
      return this.#failRefused(added, error);
    }
    if (old?.failure) {
      this.#isOutdated = true;
      return stream.close();
    }
    for (const subscription of subscriptions) subscription.activate(stream.position, stream.unconfirmedBrokers);
    const source = this.#startReading(stream, subscriptions, []);
    if (old) await this.#drain(old, source, QUIET_TIME + performance.now() - startedAt);
    const held = source.held ?? [];
    [this.#current, source.held] = [source, null];
    this.#deliver(source, held);
    this.#changed.notifyAll();
  }

  /** Waits until the old source has delivered the events from before the new one, closes it, and reports any gap. */
  async #drain(old: Source, next: Source, quietTime: number): Promise<void> {
    const startedAt = (old.lastReadAt = performance.now());
    old.isDraining = true;
    for (const subscription of old.subscriptions) subscription.wake();
    const kept = old.subscriptions.filter((subscription) => next.subscriptions.includes(subscription));
    const keptNames = new Set(kept.map((subscription) => String(next.subscriptions.indexOf(subscription) + 1)));
    let [hasCaughtUp, isLagging] = [false, false];
    while (!old.failure && kept.length > 0) {
      // The time from before the pause counts, so that data which arrived while the thread was busy is read first.
      const now = performance.now();
      await sleep(QUIET_TIME / 10, this.#scope.signal);
      const events = (next.held ?? []).filter((item) => "id" in item);
      const common = events.filter((event) => event.subscriptions.some((name) => keptNames.has(name)));
      hasCaughtUp = common.some(({ id }) => kept.some((subscription) => subscription.hasReceived(id)));
      if (hasCaughtUp) break;
      // An event that the old stream must carry too is worth waiting for, however quiet that stream is.
      if (common.length === 0 && now >= old.lastReadAt + quietTime) break;
      isLagging = now >= startedAt + MAX_DRAIN_TIME;
      if (isLagging) break;
    }
    const lagging = isLagging || old.failure !== undefined;
    old.stream.close();
    if (!hasCaughtUp) for (const subscription of kept) subscription.reportGap({ kind: "replaced", lagging });
  }

  /** Ends the subscriptions that have made the broker refuse a stream, and keeps the others. */
  async #failRefused(suspects: QueuedSubscription[], error: unknown): Promise<void> {
    this.#scope.signal.throwIfAborted();
    if (suspects.length === 1 || error instanceof ConnectionError) {
      for (const subscription of suspects) subscription.fail(error);
      return;
    }
    this.#isOutdated ||= suspects.length > 0;
    let hasFoundOne = false;
    for (const subscription of suspects) {
      try {
        (await this.#open([subscription])).close();
      } catch (ownError) {
        if (ownError instanceof ConnectionError) return;
        subscription.fail(ownError);
        hasFoundOne = true;
      }
    }
    // The filters are valid one by one, so together they exceed a limit.
    if (!hasFoundOne) suspects.at(-1)?.fail(error);
  }

  /** Opens a stream. With a position, it resumes from there and waits for the broker as long as necessary. */
  #open(subscriptions: QueuedSubscription[], position?: string): Promise<EventStream> {
    const query: [string, string][] = [["document", ""]];
    if (subscriptions.some(({ onComplete }) => onComplete)) query.push(["complete", ""]);
    // Unlike `since`, the header lets a broker that cannot replay go on with live events.
    const headers = { "last-event-id": this.#since === undefined ? position : undefined };
    if (this.#since !== undefined) query.push(["since", position ?? this.#since]);
    const isEstablished = position !== undefined;
    const retryTimeout = isEstablished ? Infinity : this.#transport.retryTimeout;
    const request: FilterRequest = {
      paths: { get: "v1/events", post: "v1/subscribe" },
      query: [...query, ["attributes", ""]],
      filters: subscriptions.map(({ filter }) => ["filter", filter]),
      body: { filters: subscriptions.map(({ filter }) => filter) },
      expanded: subscriptions.map(({ expanded }) => ["filter", expanded]),
    };
    const rest = { headers, isIdempotent: true, isEstablished, retryTimeout, signal: this.#scope.signal };
    return sendFilters(request, (call) => EventStream.open(this.#transport, { ...call, ...rest }));
  }

  #startReading(stream: EventStream, subscriptions: QueuedSubscription[], held: StreamItem[] | null): Source {
    const source: Source = { stream, subscriptions, held, lost: 0, lastReadAt: performance.now() };
    this.#read(source).catch((error: unknown) => {
      source.failure ??= error instanceof ConnectionError ? error : this.#transport.connectionError(error);
      stream.close();
      this.#changed.notifyAll();
    });
    return source;
  }

  async #read(source: Source): Promise<never> {
    for (;;) {
      const items = await source.stream.read();
      source.lastReadAt = performance.now();
      if (source.held) for (const item of items) source.held.push(item);
      else this.#deliver(source, items);
      const end = items.find((item) => "ended" in item);
      if (end) throw this.#transport.connectionError(end.ended);
      // A single subscription can make the broker wait. One of several must not stall the others.
      const [first] = this.#subscriptions;
      while (first?.isFull && this.#subscriptions.size === 1 && !source.isDraining) {
        await first.waitForRoom(this.#scope.signal);
      }
      while (source.held && source.held.length >= MAX_HELD_ITEMS) await this.#changed.wait(this.#scope.signal);
    }
  }

  #deliver(source: Source, items: StreamItem[]): void {
    const dropped = new Map<QueuedSubscription, number>();
    for (const item of items) {
      if ("id" in item) {
        for (const [index, name] of item.subscriptions.entries()) {
          const subscription = source.subscriptions[Number(name) - 1];
          if (subscription?.isFull && this.#subscriptions.size > 1) {
            dropped.set(subscription, (dropped.get(subscription) ?? 0) + 1);
          } else {
            // Each subscription gets its own copy, which the application may change.
            subscription?.push(index === 0 ? item : structuredClone(item));
          }
        }
      } else if ("gap" in item) {
        for (const subscription of source.subscriptions) subscription.reportGap({ kind: "missing", ...item.gap });
      } else if ("complete" in item) {
        for (const subscription of source.subscriptions) subscription.reportComplete(item.complete.source);
      } else if ("lost" in item) {
        const count = item.lost - source.lost;
        source.lost = item.lost;
        for (const subscription of source.subscriptions) subscription.reportGap({ kind: "dropped", count });
      }
    }
    for (const [subscription, count] of dropped) subscription.reportGap({ kind: "dropped", count });
  }
}

/** Converts the option `since` to the parameter of the HTTP API. */
export function sinceText(since: Date | string | undefined): string | undefined {
  if (since === undefined || typeof since === "string") return since;
  if (since instanceof Date && since.getTime() <= Date.now()) {
    // This is a resume token without events. A duration would move forward with every delay and retry of the call.
    return `resume1.${Math.max(0, since.getTime())}.0`;
  }
  throw new InvalidInputError("option", "`since` is not in the past", 'pass a Date, or a duration such as "2h"');
}
