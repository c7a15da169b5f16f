/** The client, which ties the parts together. */

import { type Abortable, abortable, onAbort } from "./async.js";
import {
  Consumer,
  type ConsumerOptions,
  type DurableMessage,
  type DurableOptions,
  type GroupMessage,
  type GroupOptions,
  type RequestMessage,
  type SharedMessage,
  type SharedOptions,
  type Target,
} from "./consumer.js";
import { DurableHandle, type DurableInfo, infoOf } from "./durable.js";
import { checkOptions, closedError } from "./errors.js";
import type { Content, Receiver } from "./event.js";
import { Feed, sinceText } from "./feed.js";
import { type Filter, type Params, type Validation, explain, wireFilter } from "./filter.js";
import type { Json, JsonObject } from "./json.js";
import { type LiveOptions, type LiveQuery, LiveStream, liveRequest } from "./live.js";
import {
  type BatchReceipt,
  type PublishOptions,
  Publisher,
  type Receipt,
  type Replies,
  type RequestOptions,
  type TopicOptions,
  eventQuery,
} from "./publish.js";
import { FilterSet } from "./sets.js";
import { QueuedSubscription, type SubscribeOptions, type Subscription } from "./subscription.js";
import { type ClientOptions, Transport } from "./transport.js";

/** The output of `enroute status --json`. */
export interface Status {
  health: { state: "healthy" | "degraded"; problems: { kind: string; cause: string; remedy: string }[] };
  [member: string]: Json;
}

const CONNECTION_OPTIONS = ["transport", "timeout", "retryTimeout", "onRetry", "maxWaitingConnections"] as const;
const CONSUMER_OPTIONS = ["signal", "params", "onGap", "ackWait"] as const;
const TABLE_OPTIONS = ["table", "filter", "key", "order", "since", "deleteWhen", "expireAfter"] as const;

/** Returns a client for a broker's HTTP gateway, such as `http://localhost:7480`. It connects with its first call. */
export function connect(address: string | URL, options: ClientOptions = {}): Client {
  return new Client(address, options);
}

/** A client of one broker. The type parameter `T` of a method describes the received data, and is not checked. */
export class Client {
  readonly #transport: Transport;
  readonly #publisher: Publisher;
  readonly #receivers = new Set<Pick<Receiver<unknown>, "close">>();
  readonly #removeAbortCallback: () => void;
  /** The feed that new plain subscriptions join if connections are scarce. */
  #sharedFeed: Feed | undefined;
  #isClosed = false;

  constructor(address: string | URL, options: ClientOptions = {}) {
    checkOptions(options, ["signal", "token", ...CONNECTION_OPTIONS, "fetch"]);
    options.signal?.throwIfAborted();
    this.#transport = new Transport(address, options);
    this.#publisher = new Publisher(this.#transport);
    this.#removeAbortCallback = onAbort(options.signal, () => void this.close());
  }

  /** Publishes an object as one event, or as JSON to an MQTT `topic`. Concurrent calls can overtake each other. */
  publish(event: object, options: PublishOptions = {}): Promise<Receipt> {
    return this.#publisher.publish(event, options);
  }

  /** Publishes any number of events in order. It is not atomic: after an error, `published` counts the events. */
  publishBatch(events: Iterable<object>, options: PublishOptions = {}): Promise<BatchReceipt> {
    return this.#publisher.publishBatch(events, options);
  }

  /** Publishes text or bytes to an MQTT topic. */
  publishTopic(topic: string, payload: string | Uint8Array, options: TopicOptions = {}): Promise<Receipt> {
    return this.#publisher.publishTopic(topic, payload, options);
  }

  /** Sends a request and returns the first reply. Throws `NoRespondersError` or `TimeoutError` if there is none. */
  async request<T = JsonObject>(event: object, options: RequestOptions = {}): Promise<Content<T>> {
    const { replies } = await this.#publisher.request<T>(event, options, false);
    return replies[0] as Content<T>;
  }

  /** Sends a request and collects the replies, until every recipient has replied or the timeout ends. */
  requestAll<T = JsonObject>(event: object, options: RequestOptions = {}): Promise<Replies<T>> {
    return this.#publisher.request<T>(event, options, true);
  }

  /** Subscribes. Once this resolves, the subscription receives every matching event while it is connected. */
  async subscribe<T = JsonObject>(filter: string | Filter, options: SubscribeOptions = {}): Promise<Subscription<T>> {
    checkOptions(options, ["signal", "params", "onGap", "onComplete", "since"]);
    const { signal } = options;
    const wire = wireFilter(filter, options.params);
    // This keeps an invalid filter away from a shared stream.
    const validation = await explain(this.#transport, wire, { signal });
    if (this.#isClosed) throw closedError();

    const since = sinceText(options.since);
    // A shared stream is replaced whenever a subscription starts or ends, and would forget its delayed sources.
    const feed = options.onComplete ? new Feed(this.#transport, since) : this.#feedFor(since);
    const subscription: QueuedSubscription<T> = new QueuedSubscription(wire, validation, options, () => {
      feed.remove(subscription);
      this.#receivers.delete(subscription);
    });
    this.#receivers.add(subscription);
    feed.add(subscription);
    await subscription.start(signal);
    return subscription;
  }

  /** Describes a filter, and optionally tests a small `event` against it. Throws `FilterError` if it is invalid. */
  async validate(
    filter: string | Filter,
    options: Abortable & { params?: Params; event?: object } = {},
  ): Promise<Validation> {
    checkOptions(options, ["signal", "params", "event"]);
    const event = options.event && eventQuery(options.event);
    const query: [string, string][] = event ? [...event.query, ["event", event.text]] : [];
    return explain(this.#transport, wireFilter(filter, options.params), { signal: options.signal, query });
  }

  /** Starts a live query, which reports the matching rows of a table and then their changes. */
  async live<T = JsonObject>(options: LiveOptions): Promise<LiveQuery<T>> {
    checkOptions(options, [...TABLE_OPTIONS, "signal", "where", "params", "select", "every", "silent", "staleAfter"]);
    if (this.#isClosed) throw closedError();
    options.signal?.throwIfAborted();
    const live: LiveStream<T> = new LiveStream(this.#transport, liveRequest(options), options.signal, () =>
      this.#receivers.delete(live),
    );
    this.#receivers.add(live);
    await live.start();
    return live;
  }

  /**
   * Attaches as the only consumer of a durable subscription, and creates it if needed. Delivery is at-least-once and in
   * order. The filter may be omitted if the subscription exists.
   */
  async durable<T = JsonObject>(
    name: string,
    filter?: string | Filter,
    options: DurableOptions = {},
  ): Promise<Receiver<DurableMessage<T>>> {
    checkOptions(options, [...CONSUMER_OPTIONS, "maxInFlight", "force"]);
    return this.#consume<T>({ durable: name, filter }, options);
  }

  /** Like `durable`, but shares the events with other consumers. Each is acknowledged or rejected individually. */
  async shared<T = JsonObject>(
    name: string,
    filter?: string | Filter,
    options: SharedOptions = {},
  ): Promise<Receiver<SharedMessage<T>>> {
    checkOptions(options, [...CONSUMER_OPTIONS, "maxInFlight", "force", "key", "jobTimeout"]);
    return this.#consume<T>({ durable: name, shared: true, filter }, options);
  }

  /** Joins a queue group, in which each event or request goes to one member. Delivery is at-most-once. */
  async group<T = JsonObject>(
    name: string,
    filter: string | Filter,
    options: GroupOptions = {},
  ): Promise<Receiver<GroupMessage<T>>> {
    checkOptions(options, [...CONSUMER_OPTIONS, "maxInFlight", "key"]);
    return this.#consume<T>({ group: name, filter }, options);
  }

  /** Receives the requests that match a filter. */
  async responder<T = JsonObject>(
    filter: string | Filter,
    options: ConsumerOptions = {},
  ): Promise<Receiver<RequestMessage<T>>> {
    checkOptions(options, CONSUMER_OPTIONS);
    return this.#consume<T>({ filter }, options);
  }

  /** Returns a handle that edits and consumes a filter set: one durable queue with many named filters. */
  filterSet(name: string): FilterSet {
    const target = { durable: name, shared: true, filter: undefined };
    return new FilterSet(this.#transport, name, (options) => this.#consume(target, options));
  }

  /** Returns a handle that administers a durable subscription. */
  durableHandle(name: string): DurableHandle {
    return new DurableHandle(this.#transport, name);
  }

  /** Lists the durable subscriptions whose home is this broker, in name order. */
  async listDurable({ signal }: Abortable = {}): Promise<DurableInfo[]> {
    const all: DurableInfo[] = [];
    let query: [string, string][] | null = [];
    while (query) {
      const call = { method: "GET", path: "v1/durable", isIdempotent: true, signal } as const;
      const page: { subscriptions: object[]; next: string | null } = await this.#transport.json({ ...call, query });
      all.push(...page.subscriptions.map(infoOf));
      query = page.next === null ? null : [["after", page.next]];
    }
    return all;
  }

  status({ signal }: Abortable = {}): Promise<Status> {
    return this.#transport.json({ method: "GET", path: "status", isIdempotent: true, signal });
  }

  /** Sends the remaining acknowledgements and closes all receivers. Unfinished calls reject with `ClosedError`. */
  async close({ signal }: Abortable = {}): Promise<void> {
    this.#isClosed = true;
    this.#removeAbortCallback();
    try {
      await abortable(Promise.all([...this.#receivers].map((receiver) => receiver.close())), signal);
    } finally {
      this.#transport.close(closedError());
    }
  }

  #feedFor(since: string | undefined): Feed {
    const { usesSocket, maxWaitingConnections } = this.#transport;
    const isShared = since === undefined && !usesSocket && maxWaitingConnections !== Infinity;
    if (!isShared) return new Feed(this.#transport, since);
    if (!this.#sharedFeed?.hasRoom) this.#sharedFeed = new Feed(this.#transport);
    return this.#sharedFeed;
  }

  async #consume<T>(target: Target, options: SharedOptions): Promise<Consumer<T>> {
    if (this.#isClosed) throw closedError();
    options.signal?.throwIfAborted();
    const consumer: Consumer<T> = new Consumer(this.#transport, target, options, () =>
      this.#receivers.delete(consumer),
    );
    this.#receivers.add(consumer);
    await consumer.start();
    return consumer;
  }
}
