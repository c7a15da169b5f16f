/**
 * Live queries.
 *
 * Each connection starts with a snapshot. The query compares that with the rows that it has, so after a reconnection
 * the application sees only the differences. The stream is read on demand, and the table conflates what is not read.
 */

import { type Abortable, Scope, abortable, onAbort, sleep } from "./async.js";
import { ClosedError, ConnectionError, checkOptions, closedError } from "./errors.js";
import { iterate } from "./event.js";
import { type Filter, type FilterRequest, type Params, type WireFilter, sendFilters, wireFilter } from "./filter.js";
import { type JsonObject, parse, stringify } from "./json.js";
import { LineReader } from "./lines.js";
import { type Transport, durationText } from "./transport.js";

/** The value of a row's key attribute. A timestamp is a string. */
export type Key = string | number | bigint | boolean;

/** A table that is served under a name, or a private table of the events that match `filter`. */
export type LiveSource =
  | {
      table: string;
      filter?: never;
      key?: never;
      order?: never;
      since?: never;
      deleteWhen?: never;
      expireAfter?: never;
    }
  | {
      table?: never;
      /** The scope: every event about the keys, whatever their state. */
      filter: string | Filter;
      /** The attribute that identifies a row, or expressions. The key of several is a JSON array as a string. */
      key: string | readonly string[];
      /** The attribute whose greatest value marks a key's latest event. */
      order?: string | undefined;
      /** First reads the durable events since `"start"`, a duration such as `"7d"`, or a time in RFC 3339. */
      since?: string | undefined;
      /** The events that delete their key's row. */
      deleteWhen?: string | Filter | undefined;
      /** Removes a row after this time without an event. */
      expireAfter?: number | undefined;
    };

/** The options of `live`. Its `signal` closes the query. All times are in milliseconds. */
export type LiveOptions = LiveSource &
  Abortable & {
    /** The condition that a row must meet to be in the result. */
    where?: string | Filter | undefined;
    /** The values of the parameters in the filters that are strings. */
    params?: Params;
    /** Keeps only these attributes and the key. Other attributes cause no update. */
    select?: readonly string[] | undefined;
    /** Reports at most one change per key in this interval. */
    every?: number | undefined;
    /** Updates a row with `silent: true` after this time without an event. */
    silent?: number | undefined;
    /** The time without an answer from a named table after which the result is `stale`. Default: 30,000. */
    staleAfter?: number | undefined;
  };

/** A change of a live query's result, or of its state. */
export type Change<T = JsonObject> =
  | { kind: "enter" | "update"; key: Key; data: T; silent: boolean }
  /** A `deleted` row counts as `unmatched`, and an `expired` row as `evicted`. */
  | { kind: "leave"; key: Key; why: "unmatched" | "evicted" | "reset"; detail?: "deleted" | "expired" }
  /** The result is complete. */
  | { kind: "ready" }
  /** The broker or the table is unreachable. The rows may be outdated until the next `ready`. */
  | { kind: "stale" }
  /** Events have not reached the table. */
  | { kind: "lost"; count: number }
  /** The result may not be as intended, for example because a filter has a likely mistake or the table is full. */
  | { kind: "warning"; message: string };

/** A live query. It reconnects by itself. Leaving a `for await` loop over it closes it. */
export interface LiveQuery<T = JsonObject> extends AsyncIterable<Change<T>> {
  /** The result by key, after the changes that `next` has returned. */
  readonly rows: ReadonlyMap<Key, T>;
  /** Waits for the next change, and returns `null` after `close`. Aborting the wait loses no change. */
  next(options?: Abortable): Promise<Change<T> | null>;
  close(): Promise<void>;
}

type WireReason = "unmatched" | "evicted" | "reset" | "deleted" | "expired";

/** An object in a response of the HTTP API. */
type Item<T> =
  | { change: "enter" | "update"; key: Key; attributes: T; silent?: boolean }
  | { change: "leave"; key: Key; why: WireReason }
  | { reset: true }
  | { ready: true }
  | { stale: true }
  | { lost: number }
  | { warning: string }
  | { ended: string };

/** The pause before a reconnection, in case the gateway ends every stream immediately. */
const RECONNECT_DELAY = 1_000;

/** The values of `why` are fixed, because programs switch over them exhaustively. */
function leave(key: Key, why: WireReason): Change<never> {
  if (why !== "deleted" && why !== "expired") return { kind: "leave", key, why };
  return { kind: "leave", key, why: why === "deleted" ? "unmatched" : "evicted", detail: why };
}

/** Returns the filters of the options, by the names of their query parameters. */
function liveFilters({ filter, where, deleteWhen, params }: LiveOptions): [string, WireFilter][] {
  const given = Object.entries({ filter, where, delete_when: deleteWhen });
  // `wireFilter` refuses `params` that apply to no filter.
  const hasText = given.some(([, value]) => typeof value === "string");
  return given.flatMap(([name, value]): [string, WireFilter][] =>
    value === undefined ? [] : [[name, wireFilter(value, hasText && typeof value !== "string" ? undefined : params)]],
  );
}

export function liveRequest(options: LiveOptions): FilterRequest {
  const filters = liveFilters(options);
  const { filter, ...others } = Object.fromEntries(filters);
  const body = { filters: filter ? [filter] : [], ...others };
  return { paths: { get: "v1/live", post: "v1/live" }, query: liveParameters(options), filters, body };
}

/** Returns the query parameters of the options, except for the filters. */
function liveParameters(options: LiveOptions): [string, string][] {
  const { table, key, order, since, select = [] } = options;
  const times = {
    every: durationText("every", options.every),
    silent: durationText("silent", options.silent),
    expire_after: durationText("expireAfter", options.expireAfter),
    stale_after: durationText("staleAfter", options.staleAfter),
  };
  const keys = typeof key === "object" ? { key_by: String(key) } : { key };
  const parameters: [string, string][] = [];
  for (const [name, value] of Object.entries({ table, ...keys, order, since, ...times })) {
    if (value !== undefined) parameters.push([name, value]);
  }
  if (select.length > 0) parameters.push(["select", String(select)]);
  return parameters;
}

export class LiveStream<T> implements LiveQuery<T> {
  readonly rows = new Map<Key, T>();
  readonly #transport: Transport;
  readonly #request: FilterRequest;
  /** Aborts when the query ends. After `close`, its reason is a `ClosedError`. */
  readonly #scope: Scope;
  /** The text of each row with its silence. Unlike `rows`, the application cannot change it. */
  readonly #digests = new Map<Key, string>();
  /** The rows from an earlier connection that the current snapshot has not repeated. */
  #unconfirmed = new Set<Key>();
  /** The items that have been read and not applied, last first. */
  #items: Item<T>[] = [];
  #lines: LineReader | undefined;
  #reading: Promise<void> | undefined;
  #isStale = false;

  constructor(transport: Transport, request: FilterRequest, signal: AbortSignal | undefined, onEnd: () => void) {
    const releaseConnection = transport.reserveStream();
    this.#transport = transport;
    this.#request = request;
    this.#scope = new Scope(signal);
    onAbort(this.#scope.signal, () => {
      this.#scope.release();
      releaseConnection();
      onEnd();
    });
  }

  /** Waits until the gateway has accepted the query. */
  async start(): Promise<void> {
    try {
      this.#lines = await this.#open({ isEstablished: false });
    } catch (error) {
      this.#scope.abort(error);
      throw error;
    }
  }

  async next(options: Abortable = {}): Promise<Change<T> | null> {
    checkOptions(options, ["signal"]);
    for (;;) {
      options.signal?.throwIfAborted();
      if (this.#scope.signal.reason instanceof ClosedError) return null;
      this.#scope.signal.throwIfAborted();
      for (let item = this.#items.pop(); item; item = this.#items.pop()) {
        const change = this.#apply(item);
        if (change) return change;
      }
      // The read outlives an aborted wait, so that its data is not lost.
      this.#reading ??= this.#read()
        .catch((error: unknown) => this.#scope.abort(error))
        .finally(() => (this.#reading = undefined));
      await abortable(this.#reading, options.signal);
    }
  }

  close(): Promise<void> {
    this.#scope.abort(closedError());
    return Promise.resolve();
  }

  [Symbol.asyncIterator](): AsyncIterator<Change<T>> {
    return iterate(this);
  }

  #open({ isEstablished }: { isEstablished: boolean }): Promise<LineReader> {
    const retryTimeout = isEstablished ? Infinity : this.#transport.retryTimeout;
    // With the second type, a table that has too many readers gives an error instead of a stream that ends.
    const [{ signal }, headers] = [this.#scope, { accept: "text/event-stream, application/problem+json" }];
    const rest = { headers, isIdempotent: true, isStream: true, isEstablished, retryTimeout, signal };
    const read = (response: Response): Promise<LineReader> =>
      Promise.resolve(new LineReader(this.#transport, response, signal));
    return sendFilters(this.#request, (call) => this.#transport.call({ ...call, ...rest }, read));
  }

  async #read(): Promise<void> {
    if (!this.#lines) {
      await sleep(RECONNECT_DELAY, this.#scope.signal);
      this.#lines = await this.#open({ isEstablished: true });
    }
    try {
      const data = (await this.#lines.read()).filter((line) => line.startsWith("data: "));
      this.#items = data.map((line) => parse(line.slice("data: ".length)) as Item<T>).reverse();
    } catch (error) {
      if (!(error instanceof ConnectionError)) throw error;
      this.#lines.close();
      [this.#lines, this.#items] = [undefined, [{ stale: true }]];
    }
  }

  /** Updates the rows, and returns the change unless the application knows it already. */
  #apply(item: Item<T>): Change<T> | undefined {
    if ("change" in item) {
      const { key } = item;
      this.#unconfirmed.delete(key);
      if (item.change === "leave") {
        this.#digests.delete(key);
        return this.rows.delete(key) ? leave(key, item.why) : undefined;
      }
      const [data, silent] = [item.attributes, item.silent ?? false];
      const [previous, digest] = [this.#digests.get(key), stringify([data, silent])];
      if (item.change === "enter" && digest === previous) return undefined;
      this.#digests.set(key, digest);
      this.rows.set(key, data);
      return { kind: previous === undefined ? "enter" : "update", key, data, silent };
    }
    if ("ready" in item) {
      // The missing rows leave first, and `ready` comes around again.
      if (this.#unconfirmed.size > 0) {
        this.#items.push(item);
        for (const key of this.#unconfirmed) this.#items.push({ change: "leave", key, why: "reset" });
        return undefined;
      }
      this.#isStale = false;
      return { kind: "ready" };
    }
    if ("stale" in item && !this.#isStale) {
      this.#isStale = true;
      return { kind: "stale" };
    }
    if ("lost" in item) return { kind: "lost", count: item.lost };
    if ("warning" in item) return { kind: "warning", message: item.warning };
    if ("ended" in item) return { kind: "warning", message: `the broker has ended the stream: ${item.ended}` };
    if ("reset" in item) this.#unconfirmed = new Set(this.rows.keys());
    return undefined;
  }
}
