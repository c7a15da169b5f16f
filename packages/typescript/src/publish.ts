/** Publishing and requests. */

import { type Abortable, Semaphore } from "./async.js";
import { EnrouteError, InvalidInputError, checkOptions } from "./errors.js";
import { type Content, type TraceContext, type WireEvent, contentOf } from "./event.js";
import { randomId, stringifyEvent } from "./json.js";
import { type Call, type Transport, durationText } from "./transport.js";

/** The options of every publication. Without a mode, delivery is at-most-once. */
export interface DeliveryOptions extends Abortable, TraceContext {
  /** Retransmits the events after a link between brokers has failed. */
  reliable?: boolean;
  /** Stores the events before the call resolves. The call is then retried without creating duplicates. */
  durable?: boolean;
  /** An idempotency key, which implies `durable`. For ten minutes, the broker ignores a repetition of the call. */
  key?: string;
}

export interface PublishOptions extends DeliveryOptions {
  /** The MQTT topic to which `publish` sends the object as JSON. The other methods refuse this option. */
  topic?: string;
  /** Attributes whose strings or numbers are timestamps. An attribute that holds a `Date` is added automatically. */
  times?: readonly string[];
}

export interface TopicOptions extends DeliveryOptions {
  /** The quality of service for MQTT subscribers. */
  qos?: 0 | 1 | 2;
  /** Makes the message the topic's retained message. */
  retain?: boolean;
}

export interface RequestOptions extends Abortable, TraceContext {
  /** How long to wait for replies, in milliseconds. Default: 5,000. Maximum: 60,000. */
  timeout?: number;
}

/** The broker's acknowledgement of an event. */
export interface Receipt {
  id: string;
  /** Whether the broker had already stored the event under its key. */
  duplicate: boolean;
  /** Whether subscriptions were synchronized with all brokers. If not, the event may have missed a subscriber. */
  complete: boolean;
  /** Values that filters cannot see, or see changed. */
  warnings: string[];
}

/** The broker's acknowledgement of several events. */
export interface BatchReceipt extends Pick<Receipt, "complete" | "warnings"> {
  /** The ids of the events, in order. */
  ids: string[];
}

/** The replies to a request. */
export interface Replies<T> {
  replies: Content<T>[];
  /** Whether every recipient has replied before the timeout. */
  complete: boolean;
}

interface Published {
  incomplete: number;
  receipts: { id: string }[];
  warnings?: string[];
}

/** The events that share an idempotency key. A large chunk is sent in several calls. */
interface Chunk {
  lines: string[];
  times: Set<string>;
}

/** The broker returns at most this many receipts. Both limits decide the keys of a batch, so they must not change. */
const CHUNK_EVENTS = 1_000;
const CHUNK_CHARACTERS = 1 << 20;
/** nginx accepts bodies of 1 MiB by default. */
const MAX_BODY_BYTES = 1_000_000;
/** A retry must arrive well within the ten minutes for which the broker remembers a key. */
const MAX_KEYED_RETRY_TIMEOUT = 300_000;
const MAX_CONCURRENT_PUBLICATIONS = 16;
const MAX_CONCURRENT_REQUESTS = 256;
const DEFAULT_REQUEST_TIMEOUT = 5_000;

const DELIVERY_OPTIONS = ["signal", "traceparent", "tracestate", "reliable", "durable", "key"] as const;

/** Whether an event's JSON may have a value other than `null` for a dotted name. Only its last part is compared. */
function mayHaveValue(text: string, name: string): boolean {
  const key = `${JSON.stringify(name.slice(name.lastIndexOf(".") + 1)).slice(1)}:`;
  const rest = text.replaceAll(`${key}null`, "");
  return rest.includes(`"${key}`) || rest.includes(`.${key}`);
}

/** The names of timestamps apply to a whole call, so a `Date` cannot share one with another value of the same name. */
function fits(chunk: Chunk, text: string, times: string[]): boolean {
  return (
    [...chunk.times].every((name) => times.includes(name) || !mayHaveValue(text, name)) &&
    times.every((name) => chunk.times.has(name) || !chunk.lines.some((line) => mayHaveValue(line, name)))
  );
}

function* chunksOf(events: Iterable<object>): Generator<Chunk, void> {
  let chunk: Chunk = { lines: [], times: new Set() };
  let characters = 0;
  for (const event of events) {
    const { text, times } = stringifyEvent(event);
    if (!fits(chunk, text, times)) {
      yield chunk;
      [chunk, characters] = [{ lines: [], times: new Set() }, 0];
    }
    chunk.lines.push(text);
    for (const name of times) chunk.times.add(name);
    characters += text.length;
    if (chunk.lines.length === CHUNK_EVENTS || characters >= CHUNK_CHARACTERS) {
      yield chunk;
      [chunk, characters] = [{ lines: [], times: new Set() }, 0];
    }
  }
  if (chunk.lines.length > 0) yield chunk;
}

/** Divides lines into parts that a proxy accepts as bodies. A line that is too large has a part to itself. */
export function splitBySize(lines: string[]): string[][] {
  // A UTF-16 code unit takes at most three bytes.
  if (lines.reduce((bytes, line) => bytes + 3 * line.length + 1, 0) <= MAX_BODY_BYTES) return [lines];
  const encoder = new TextEncoder();
  const parts: string[][] = [];
  let room = 0;
  for (const line of lines) {
    const bytes = encoder.encode(line).length + 1;
    if (bytes > room) {
      parts.push([]);
      room = MAX_BODY_BYTES;
    }
    parts.at(-1)?.push(line);
    room -= bytes;
  }
  return parts;
}

/** Returns an event's JSON, and the query with which the gateway reads it as `publish` would. */
export function eventQuery(event: object): { text: string; query: [string, string][] } {
  const { text, times } = stringifyEvent(event);
  return { text, query: [...timeParameters(times), ["document", ""]] };
}

function timeParameters(names: Iterable<string>): [string, string][] {
  return [...new Set(names)].map((name) => ["time", name]);
}

/** Percent-encodes the characters of a key that a header cannot carry unchanged. */
function encodeKey(key: string): string {
  if (typeof key !== "string" || key === "" || /\p{Surrogate}/u.test(key)) {
    throw new InvalidInputError("option", "the key is empty or is not text", 'pass a string, such as "order-17"');
  }
  return key.replace(/[^!#$&-~]/gu, encodeURIComponent);
}

/** Encodes a name for a URL's path. */
export function pathSegment(name: string): string {
  // URL parsers resolve these segments even if they are percent-encoded, which would address something else.
  if (name === "." || name === ".." || /\p{Surrogate}/u.test(name)) {
    throw new InvalidInputError("name", `${JSON.stringify(name)} cannot be part of a URL`, "use another name");
  }
  return encodeURIComponent(name);
}

export class Publisher {
  readonly #transport: Transport;
  readonly #publications = new Semaphore(() => MAX_CONCURRENT_PUBLICATIONS);
  /** In a browser, requests leave one connection free, which a responder on the same page needs for its reply. */
  readonly #requests: Semaphore;

  constructor(transport: Transport) {
    this.#transport = transport;
    this.#requests = new Semaphore(() => Math.min(MAX_CONCURRENT_REQUESTS, Math.max(1, transport.freeConnections + 1)));
  }

  async publish(event: object, options: PublishOptions): Promise<Receipt> {
    checkOptions(options, [...DELIVERY_OPTIONS, "times", "topic"]);
    const { text, times } = stringifyEvent(event);
    const { topic, ...others } = options;
    if (topic !== undefined) return this.publishTopic(topic, text, others);
    return receiptOf(await this.#postChunk({ lines: [text], times: new Set(times) }, options));
  }

  async publishBatch(events: Iterable<object>, options: PublishOptions): Promise<BatchReceipt> {
    checkOptions(options, [...DELIVERY_OPTIONS, "times"]);
    if (typeof events?.[Symbol.iterator] !== "function") {
      throw new InvalidInputError("unrepresentable", "the batch is not iterable", "pass an array or a generator");
    }
    const { key, signal } = options;
    signal?.throwIfAborted();
    const ids: string[] = [];
    const warnings = new Set<string>();
    let complete = true;
    try {
      for (const chunk of chunksOf(events)) {
        const chunkOptions = key ? { ...options, key: `${key}#${ids.length}` } : options;
        for await (const body of this.#postParts(chunk, chunkOptions)) {
          ids.push(...body.receipts.map((receipt) => receipt.id));
          for (const warning of body.warnings ?? []) warnings.add(warning);
          complete &&= body.incomplete === 0;
        }
      }
    } catch (error) {
      if (error instanceof EnrouteError) error.published = ids.length + (error.published ?? 0);
      throw error;
    }
    return { ids, complete, warnings: [...warnings] };
  }

  async publishTopic(topic: string, payload: string | Uint8Array, options: TopicOptions): Promise<Receipt> {
    checkOptions(options, [...DELIVERY_OPTIONS, "qos", "retain"]);
    if (typeof payload !== "string" && !(payload instanceof Uint8Array)) {
      const hint = "use JSON.stringify(), or publish()";
      throw new InvalidInputError("unrepresentable", "the payload is not a string or a Uint8Array", hint);
    }
    const query: [string, string][] = options.retain ? [["retain", ""]] : [];
    if (options.qos !== undefined) query.push(["qos", String(options.qos)]);
    // The copy keeps a retry from sending bytes that the caller has changed since.
    const body = typeof payload === "string" ? new TextEncoder().encode(payload) : new Uint8Array(payload);
    return receiptOf(await this.#post({ path: `v1/topics/${pathSegment(topic)}`, query, body }, options));
  }

  async request<T>(event: object, options: RequestOptions, wantsAll: boolean): Promise<Replies<T>> {
    checkOptions(options, ["signal", "traceparent", "tracestate", "timeout"]);
    const { signal, traceparent, tracestate, timeout = DEFAULT_REQUEST_TIMEOUT } = options;
    const { text, query } = eventQuery(event);
    query.push(["timeout", durationText("timeout", timeout) ?? ""], ["attributes", ""]);
    if (wantsAll) query.push(["all", ""]);
    const headers = { "content-type": "application/json", traceparent, tracestate };
    const call: Call = { method: "POST", path: "v1/requests", query, headers, body: text, isIdempotent: false };
    const { replies, complete } = await this.#requests.run(signal, () =>
      this.#transport.json<{ replies: WireEvent[]; complete: boolean }>({ ...call, signal, wait: timeout }),
    );
    return { replies: replies.map((reply) => contentOf<T>(reply)), complete };
  }

  /** Sends a chunk in parts. Its events get the same keys as if it were sent whole. */
  async *#postParts(chunk: Chunk, options: PublishOptions): AsyncGenerator<Published, void> {
    let offset = 0;
    for (const lines of splitBySize(chunk.lines)) {
      const position: [string, string][] = offset > 0 ? [["key_offset", String(offset)]] : [];
      offset += lines.length;
      if (offset < chunk.lines.length) position.push(["key_continues", ""]);
      // The gateway warns about a timestamp that no event of a call has.
      const times = new Set([...chunk.times].filter((name) => lines.some((line) => mayHaveValue(line, name))));
      yield (await this.#postChunk({ lines, times }, options, options.key ? position : [])).body;
    }
  }

  #postChunk(
    chunk: Chunk,
    options: PublishOptions,
    position: [string, string][] = [],
  ): Promise<{ body: Published; headers: Headers }> {
    const query = timeParameters([...chunk.times, ...(options.times ?? [])]);
    query.push(["document", ""], ...position);
    const headers = { "content-type": "application/json" };
    return this.#post({ path: "v1/events", query, headers, body: chunk.lines.join("\n") }, options);
  }

  #post(
    target: Pick<Call, "path" | "query" | "headers" | "body">,
    { reliable, durable, key, signal, traceparent, tracestate }: DeliveryOptions,
  ): Promise<{ body: Published; headers: Headers }> {
    const isDurable = durable ?? key !== undefined;
    if (isDurable ? reliable : key !== undefined) {
      const hint = "choose either `reliable`, or `durable` with an optional `key`";
      throw new InvalidInputError("option", "the delivery options contradict each other", hint);
    }
    const call: Call = {
      ...target,
      method: "POST",
      query: reliable ? [...(target.query ?? []), ["reliable", ""]] : (target.query ?? []),
      headers: {
        ...target.headers,
        traceparent,
        tracestate,
        "idempotency-key": isDurable ? encodeKey(key ?? randomId()) : undefined,
      },
      isIdempotent: isDurable,
      retryTimeout: Math.min(this.#transport.retryTimeout, MAX_KEYED_RETRY_TIMEOUT),
      signal,
    };
    return this.#publications.run(signal, () => this.#transport.jsonWithHeaders<Published>(call));
  }
}

function receiptOf({ body, headers }: { body: Published; headers: Headers }): Receipt {
  return {
    id: body.receipts[0]?.id ?? "",
    duplicate: headers.get("idempotent-replayed") === "true",
    complete: body.incomplete === 0,
    warnings: body.warnings ?? [],
  };
}
