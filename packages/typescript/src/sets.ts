/** Filter sets. */

import type { Abortable } from "./async.js";
import type { SharedMessage, SharedOptions } from "./consumer.js";
import { DurableHandle, type DurableInfo, type DurableSettings, SETTINGS, infoOf, settingsOf } from "./durable.js";
import { EnrouteError, InvalidInputError, type Problem, checkOptions, errorOf } from "./errors.js";
import type { Receiver } from "./event.js";
import { type Filter, type Params, filterFields } from "./filter.js";
import { type JsonObject, stringify } from "./json.js";
import { eventQuery, pathSegment, splitBySize } from "./publish.js";
import type { Recipients } from "./recipients.js";
import type { Call, Transport } from "./transport.js";

/** A filter to store under a name. */
export interface FilterEntry {
  name: string;
  filter: string | Filter;
  params?: Params | undefined;
}

/** The result of `putMany`. */
export interface PutReport {
  stored: number;
  /** The filters that were not stored. An earlier filter of such a name stays in effect. */
  refused: { name: string; error: EnrouteError }[];
  /** Likely mistakes in the filters. */
  warnings: { name: string; message: string }[];
  /** The brokers that have not confirmed the filters yet. Their first events may be missed. */
  unconfirmedBrokers: string[];
}

/** The result of `replace`. */
export interface ReplaceReport extends Pick<PutReport, "warnings" | "unconfirmedBrokers"> {
  /** The number of filters that were new or different. */
  stored: number;
  unchanged: number;
  removed: number;
}

/** An event of a filter set, whose names can fail one by one. */
export interface MatchedMessage<T = JsonObject> extends SharedMessage<T>, Recipients {
  /** The names of the filters that matched. A very long list is divided among messages with the same `id`. */
  matched: string[];
}

export type SetConsumerOptions = Omit<SharedOptions, "params" | "force">;

type Consume = <T>(options: SetConsumerOptions) => Promise<Receiver<SharedMessage<T>>>;

interface WireReport extends Pick<PutReport, "stored" | "warnings"> {
  refused: (Problem & { name: string })[];
  missing: string[];
}

/** The gateway's limit on the filters of one call. */
const BATCH_FILTERS = 1_000;
/** An entry beyond this size is invalid, and could make the gateway or a proxy refuse its whole call. */
const MAX_ENTRY_LENGTH = 640 << 10;
/** The milliseconds that each filter adds to the timeout of `replace`. */
const TIME_PER_FILTER = 2;

function checkName(name: string): string {
  if (typeof name === "string" && !/\p{Surrogate}/u.test(name)) return name;
  throw new InvalidInputError("name", "the name of a filter is not text", 'pass a string, such as "ann/17"');
}

function encodeEntry({ name, filter, params }: FilterEntry): string {
  const text = stringify({ name: checkName(name), ...filterFields(filter, params) });
  if (text.length <= MAX_ENTRY_LENGTH) return text;
  throw new InvalidInputError("limit_filter_bytes", "the filter is too large", "divide it among several names");
}

/** One durable queue with many named filters. An edit applies to later events, and never changes the backlog. */
export class FilterSet {
  readonly name: string;
  /** Administers the queue, and deletes the set. */
  readonly queue: DurableHandle;
  readonly #transport: Transport;
  readonly #consume: Consume;

  /** Use `Client.filterSet`. */
  constructor(transport: Transport, name: string, consume: Consume) {
    this.name = name;
    this.queue = new DurableHandle(transport, name);
    this.#transport = transport;
    this.#consume = consume;
  }

  /** Creates the set with options. `within` must cover every filter. `put` and `consume` create a set without any. */
  async create(options: DurableSettings & { within?: string | Filter } = {}): Promise<DurableInfo> {
    checkOptions(options, [...SETTINGS, "within"]);
    const body = stringify(settingsOf(options.within, options));
    return infoOf(await this.#call("PUT", "", { body, signal: options.signal }));
  }

  /** Adds or replaces a filter. Once this resolves, the filter is stored and receives events. */
  async put(
    name: string,
    filter: string | Filter,
    options: Abortable & { params?: Params } = {},
  ): Promise<{ warnings: string[]; unconfirmedBrokers: string[] }> {
    checkOptions(options, ["signal", "params"]);
    const { params, signal } = options;
    const { refused, warnings, unconfirmedBrokers } = await this.putMany([{ name, filter, params }], { signal });
    if (refused[0]) throw refused[0].error;
    return { warnings: warnings.map((warning) => warning.message), unconfirmedBrokers };
  }

  /** Adds or replaces any number of filters. An invalid one is listed in `refused`, and the others are stored. */
  async putMany(entries: Iterable<FilterEntry>, options: Abortable = {}): Promise<PutReport> {
    checkOptions(options, ["signal"]);
    const report: PutReport = { stored: 0, refused: [], warnings: [], unconfirmedBrokers: [] };
    const batch: string[] = [];
    for (const entry of entries) {
      try {
        batch.push(encodeEntry(entry));
      } catch (error) {
        if (!(error instanceof EnrouteError)) throw error;
        report.refused.push({ name: entry.name, error });
      }
      if (batch.length === BATCH_FILTERS) await this.#putBatch(batch.splice(0), report, options);
    }
    if (batch.length > 0) await this.#putBatch(batch, report, options);
    return report;
  }

  /**
   * Makes the filters whose names start with `prefix` equal to `entries`, and writes only the differences. The names
   * include the prefix. If the iteration throws or a filter is invalid, this rejects and removes nothing. The entries
   * travel in one request of at most 16 MiB.
   */
  async replace(
    prefix: string,
    entries: Iterable<FilterEntry> | AsyncIterable<FilterEntry>,
    options: Abortable = {},
  ): Promise<ReplaceReport> {
    checkOptions(options, ["signal"]);
    if (typeof entries !== "object") throw new InvalidInputError("option", "there is no list", "pass an array");
    const filters: string[] = [];
    for await (const entry of entries) filters.push(encodeEntry(entry));
    const body = `{"prefix":${JSON.stringify(checkName(prefix))},"filters":[${filters.join(",")}]}`;
    const call = { body, signal: options.signal, wait: TIME_PER_FILTER * filters.length };
    type Replaced = Omit<ReplaceReport, "unconfirmedBrokers"> & { missing: string[] };
    const { missing, ...report } = await this.#call<Replaced>("POST", "/replace", call);
    return { ...report, unconfirmedBrokers: missing };
  }

  /** Removes a filter, and returns whether it existed. After a retry, that can be `false` although it did. */
  async remove(name: string, { signal }: Abortable = {}): Promise<boolean> {
    const query: [string, string][] = [["name", checkName(name)]];
    return (await this.#call<{ removed: boolean }>("DELETE", "/filters", { query, signal })).removed;
  }

  /** Yields the filters in name order and in canonical form. It fetches them a page at a time. */
  async *list(
    options: Abortable & { prefix?: string; after?: string } = {},
  ): AsyncGenerator<{ name: string; filter: string }, void> {
    checkOptions(options, ["signal", "prefix", "after"]);
    type Page = { filters: { name: string; filter: string }[]; next: string | null };
    const { signal, prefix = "" } = options;
    for (let after: string | null = options.after ?? ""; after !== null; ) {
      const page: Page = await this.#call("GET", "/filters", { query: Object.entries({ prefix, after }), signal });
      yield* page.filters;
      after = page.next;
    }
  }

  /** Returns the names of the filters that an event would match, without publishing it. */
  async match(event: object, { signal }: Abortable = {}): Promise<string[]> {
    const { text: body, query } = eventQuery(event);
    return (await this.#call<{ matched: string[] }>("POST", "/match", { query, body, signal })).matched;
  }

  /** Joins the workers that share the set's events, as `Client.shared` does. */
  async consume<T = JsonObject>(options: SetConsumerOptions = {}): Promise<Receiver<MatchedMessage<T>>> {
    checkOptions(options, ["signal", "onGap", "ackWait", "maxInFlight", "key", "jobTimeout"]);
    await this.create({ signal: options.signal });
    return (await this.#consume<T>(options)) as Receiver<MatchedMessage<T>>;
  }

  async #putBatch(batch: string[], report: PutReport, { signal }: Abortable): Promise<void> {
    for (const part of splitBySize(batch)) {
      const body = `{"filters":[${part.join(",")}]}`;
      const { stored, refused, warnings, missing } = await this.#call<WireReport>("POST", "/filters", { body, signal });
      report.stored += stored;
      report.refused.push(...refused.map((problem) => ({ name: problem.name, error: errorOf(problem) })));
      report.warnings.push(...warnings);
      report.unconfirmedBrokers = [...new Set([...report.unconfirmedBrokers, ...missing])];
    }
  }

  #call<T = object>(method: Call["method"], action: string, rest: Partial<Call>): Promise<T> {
    const path = `v1/sets/${pathSegment(this.name)}${action}`;
    return this.#transport.json<T>({ method, path, isIdempotent: true, ...rest });
  }
}
