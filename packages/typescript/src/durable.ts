/** Administration of durable subscriptions. */

import type { Abortable } from "./async.js";
import { InvalidInputError, checkOptions } from "./errors.js";
import { type Delivery, type WireEvent, deliveryOf } from "./event.js";
import { type Filter, type Params, filterFields } from "./filter.js";
import { type JsonObject, stringify } from "./json.js";
import { pathSegment } from "./publish.js";
import { type Call, type Transport, durationText } from "./transport.js";

/** `"start"`, `"end"`, a duration before now such as `"2h"`, an event id, or a time. */
export type Position = string | Date;

/** The delivery options of a durable subscription. They apply to shared consumers. Times are in milliseconds. */
export interface DurableSettings extends Abortable {
  params?: Params;
  /** The ordering key: events with the same value of this attribute are delivered one at a time, in order. */
  key?: string;
  /** Failed attempts after which an event becomes a dead letter. Default: 16. */
  maxAttempts?: number;
  /** The delay before the first redelivery, which then doubles. Default: 100. */
  backoff?: number;
  /** The longest delay before a redelivery. Default: 60,000. */
  maxBackoff?: number;
}

/** The configuration and state of a durable subscription. */
export interface DurableInfo {
  name: string;
  /** The id of its home broker. */
  broker: string;
  filter: string;
  /** The number of filters, if this is a filter set. */
  filters?: number;
  key: string | null;
  maxAttempts: number;
  backoffMs: number;
  maxBackoffMs: number;
  /** The backlog: events that no consumer has acknowledged. */
  waiting: number;
  /** The time that the oldest unacknowledged event has spent in the backlog. */
  oldestSeconds: number | null;
  consumers: number;
  inFlight: number;
  /** Events that wait for redelivery. */
  retrying: number;
  ackedPerMinute: number;
  deadLetters: number;
  /** Unacknowledged events that retention has deleted. */
  evicted: number;
  gaps: number;
  /** The time for which consumers have held events without acknowledging or rejecting any. */
  stalledSeconds: number | null;
  /** Whether the broker is still fetching older events from other brokers. */
  isBackfilling: boolean;
}

/** An event in the backlog. */
export interface PeekedEvent<T = JsonObject> extends Delivery<T> {
  ageMs: number;
  /** The names of the filters that matched, in a filter set. */
  matched?: string[];
}

export const SETTINGS = ["signal", "params", "key", "maxAttempts", "backoff", "maxBackoff"] as const;

export function infoOf(wire: object): DurableInfo {
  const camelCase = (name: string): string => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
  const members = Object.entries(wire).map(([name, value]: [string, unknown]) => [camelCase(name), value]);
  return Object.fromEntries(members) as DurableInfo;
}

export function settingsOf(filter: string | Filter | undefined, settings: DurableSettings): object {
  const { params, key, maxAttempts, backoff, maxBackoff } = settings;
  return {
    ...filterFields(filter, params),
    key,
    max_attempts: maxAttempts,
    backoff: durationText("backoff", backoff),
    max_backoff: durationText("maxBackoff", maxBackoff),
  };
}

/** The operations on one durable subscription. All but `create` throw `NotFoundError` if it does not exist. */
export class DurableHandle {
  readonly name: string;
  readonly #transport: Transport;
  readonly #path: string;

  /** Use `Client.durableHandle`. */
  constructor(transport: Transport, name: string) {
    if (!name) throw new InvalidInputError("name", "the name is empty", "pass the name of a durable subscription");
    this.name = name;
    this.#transport = transport;
    this.#path = `v1/durable/${pathSegment(name)}`;
  }

  /** Creates the subscription without consuming it. It may already exist with the same filter and options. */
  async create(filter: string | Filter, options: DurableSettings & { from?: Position } = {}): Promise<DurableInfo> {
    checkOptions(options, [...SETTINGS, "from"]);
    const body = stringify({ from: options.from, ...settingsOf(filter, options) });
    return infoOf(await this.#call("PUT", "", { body, signal: options.signal }));
  }

  async show({ signal }: Abortable = {}): Promise<DurableInfo> {
    return infoOf(await this.#call("GET", "", { signal }));
  }

  /** Changes the filter or the options. A filter that would discard waiting events needs `force`. */
  async update(changes: DurableSettings & { filter?: string | Filter; force?: boolean }): Promise<DurableInfo> {
    checkOptions(changes, [...SETTINGS, "filter", "force"]);
    const body = stringify({ force: changes.force, ...settingsOf(changes.filter, changes) });
    return infoOf(await this.#call("PATCH", "", { body, signal: changes.signal }));
  }

  /** Moves the subscription back or forward, and ends its consumers. */
  async seek(to: Position, { signal }: Abortable = {}): Promise<DurableInfo> {
    return infoOf(await this.#call("POST", "/seek", { body: stringify({ to }), signal }));
  }

  /** Returns the oldest unacknowledged events without consuming them. */
  async peek<T = JsonObject>(options: Abortable & { count?: number } = {}): Promise<PeekedEvent<T>[]> {
    checkOptions(options, ["signal", "count"]);
    const query: [string, string][] = [["document", ""], ["attributes", ""]];
    if (options.count !== undefined) query.push(["count", String(options.count)]);
    type Peeked = { events: (WireEvent & { age_ms: number })[] };
    const { events } = await this.#call<Peeked>("GET", "/events", { query, signal: options.signal });
    return events.map((event) => Object.assign(deliveryOf<T>(event), { ageMs: event.age_ms }));
  }

  /** Discards the backlog, and returns its size. */
  async purge({ signal }: Abortable = {}): Promise<number> {
    return (await this.#call<{ purged: number }>("POST", "/purge", { signal })).purged;
  }

  /** Returns the dead letters to the backlog, and returns their number. */
  async redeliver({ signal }: Abortable = {}): Promise<number> {
    return (await this.#call<{ redelivered: number }>("POST", "/redeliver", { signal })).redelivered;
  }

  /** Deletes the subscription and its backlog, and ends its consumers. */
  async delete({ signal }: Abortable = {}): Promise<void> {
    await this.#call("DELETE", "", { signal });
  }

  #call<T = object>(method: Call["method"], action: string, rest: Pick<Call, "body" | "query" | "signal">): Promise<T> {
    // A repeated purge or seek could discard newer events, and a repeated deletion would report an unknown name.
    const isIdempotent = method !== "POST" && method !== "DELETE";
    return this.#transport.json<T>({ method, path: this.#path + action, isIdempotent, ...rest });
  }
}
