/** Filters with parameters of their own, and the ways to send them. */

import type { Abortable } from "./async.js";
import { EnrouteError, InvalidInputError, checkOptions } from "./errors.js";
import { stringify } from "./json.js";
import type { Call, Transport } from "./transport.js";

/** The value of a parameter. A `Date` is a timestamp. */
export type ParamValue = string | number | bigint | boolean | Date;

/** Values for the `:name` parameters of a filter. They are never parsed as filter text. An array is for `IN :name`. */
export type Params = Record<string, ParamValue | readonly ParamValue[]>;

/** A filter with its own parameters. */
export interface BoundFilter {
  text: string;
  params?: Params | undefined;
}

/** The result of {@link allOf} or {@link topic}. */
export interface CombinedFilter {
  allOf: readonly (string | Filter)[];
  /** An MQTT topic filter that must match too. */
  topic?: string;
}

/** A filter that is accepted wherever a filter's text is. */
export type Filter = BoundFilter | CombinedFilter;

/** The description of a valid filter. */
export interface Validation {
  /** The normalized text, with the values of all parameters. */
  canonical: string;
  /** The names of the attributes in the filter. */
  attributes: string[];
  /** Likely mistakes, such as a string without quotes. */
  warnings: string[];
  /** Whether the filter matches the option `event`, if that is set. */
  matches?: boolean;
}

type WireScalar = string | number | bigint | boolean | { timestamp: string };
type WireParams = Record<string, WireScalar | WireScalar[]>;
type WireText = { text: string; params: WireParams };
type WirePart = WireText | { topic: string };

/** A filter in a body of the HTTP API. */
export type WireFilter = WirePart | { all_of: WirePart[] };

/** The part of a call that depends on how its filters are sent. */
export type FilterCall = Pick<Call, "method" | "path" | "query"> & { body?: string };

/** Proxies commonly limit a request line to 8 kB, and the rest of the query needs room too. */
const MAX_QUERY_LENGTH = 2_000;

/**
 * Returns a filter that matches if all of these do. Each is parsed separately and sees only its own parameters, so a
 * filter from a user cannot escape the others: `allOf({ text: "owner = :me", params: { me } }, form.filter)`.
 */
export function allOf(first: string | Filter, ...others: (string | Filter)[]): Filter {
  return { allOf: [first, ...others] };
}

/** Returns the filter for an MQTT topic filter, and any further filters: `topic("home/+/celsius", "value > 20")`. */
export function topic(pattern: string, ...filters: (string | Filter)[]): Filter {
  return { allOf: filters, topic: pattern };
}

function wireScalar(name: string, value: ParamValue): WireScalar {
  if (value instanceof Date) {
    if (!Number.isNaN(value.getTime())) return { timestamp: value.toISOString() };
  } else if (["string", "boolean", "bigint"].includes(typeof value) || Number.isFinite(value)) {
    return value;
  }
  const hint = "pass a string, a number, a boolean, a Date, or an array of those";
  throw new InvalidInputError("option", `the parameter "${name}" is invalid`, hint);
}

function wireParams(params: Params | undefined): WireParams {
  const convert = ([name, value]: [string, Params[string]]): [string, WireParams[string]] =>
    Array.isArray(value)
      ? [name, Array.from(value, (element: ParamValue) => wireScalar(name, element))]
      : [name, wireScalar(name, value as ParamValue)];
  const entries = Object.entries(params ?? {}).filter(([, value]) => value !== undefined);
  return Object.fromEntries(entries.map(convert));
}

function partsOf(filter: string | Filter): WirePart[] {
  if (typeof filter === "string") return [{ text: filter, params: {} }];
  if (typeof filter === "object" && filter !== null) {
    if ("text" in filter && typeof filter.text === "string") {
      checkOptions(filter, ["text", "params"]);
      return [{ text: filter.text, params: wireParams(filter.params) }];
    }
    if ("topic" in filter && typeof filter.topic === "string" && Array.isArray(filter.allOf)) {
      checkOptions(filter, ["allOf", "topic"]);
      return [...Array.from(filter.allOf, partsOf).flat(), { topic: filter.topic }];
    }
    if ("allOf" in filter && !("topic" in filter) && Array.isArray(filter.allOf) && filter.allOf.length > 0) {
      checkOptions(filter, ["allOf"]);
      return Array.from(filter.allOf, partsOf).flat();
    }
  }
  throw new InvalidInputError("option", "the filter has the wrong type", "pass a string, { text, params } or allOf()");
}

/** Converts a filter. The option `params` belongs to a filter that is a string. */
export function wireFilter(filter: string | Filter, params?: Params): WireFilter {
  if (typeof filter === "string") return { text: filter, params: wireParams(params) };
  const parts = partsOf(filter);
  if (Object.keys(params ?? {}).length > 0) {
    throw new InvalidInputError("option", "`params` applies only to a filter that is a string", "use { text, params }");
  }
  return parts.length === 1 && parts[0] ? parts[0] : { all_of: parts };
}

/** Returns the fields `filter` and `params` of a body, and `narrowed_by` only if it is needed. */
export function filterFields(filter: string | Filter | undefined, params: Params | undefined): object {
  if (filter == null) return { params: params && wireParams(params) };
  const wire = wireFilter(filter, params);
  const parts = "all_of" in wire ? wire.all_of : [wire];
  const [first, ...others] = parts;
  if (first && "topic" in first) return { filter: "TRUE", narrowed_by: parts };
  return { filter: first?.text, params: first?.params, narrowed_by: others.length > 0 ? others : undefined };
}

/** Returns filters as a query, unless they need a body or their parameters conflict. */
function queryOf(filters: [string, WireFilter][]): [string, string][] | undefined {
  const query: [string, string][] = [];
  const bound = new Map<string, WireScalar>();
  for (const [field, filter] of filters) {
    if (!("text" in filter)) return undefined;
    query.push([field, filter.text]);
    for (const [name, value] of Object.entries(filter.params)) {
      if (typeof value === "object" || name.endsWith(":") || (bound.get(name) ?? value) !== value) return undefined;
      if (!bound.has(name)) query.push([typeof value === "string" ? `:${name}` : `:${name}:`, String(value)]);
      bound.set(name, value);
    }
  }
  // All filters of a query share its parameters, so none may mention a parameter that is not its own.
  const borrows = ({ text, params }: WireText): boolean =>
    [...bound.keys()].some((name) => !Object.hasOwn(params, name) && text.includes(`:${name}`));
  return filters.some(([, filter]) => "text" in filter && borrows(filter)) ? undefined : query;
}

/** The filters of a call, for an endpoint that takes them in the query of a `GET` or in the body of a `POST`. */
export interface FilterRequest {
  paths: { get: string; post: string };
  /** The parameters besides the filters. */
  query: [string, string][];
  /** The filters, each with the name of its query parameter. */
  filters: [string, WireFilter][];
  /** The same filters as a body. */
  body: object;
  /** The same filters as a query without parameters, if it is known. */
  expanded?: [string, string][];
}

/** Sends short and simple filters in the URL, and others in a body if the gateway's proxy accepts one. */
export async function sendFilters<T>(request: FilterRequest, send: (call: FilterCall) => Promise<T>): Promise<T> {
  const { paths, query, filters, body, expanded } = request;
  const get = (more: [string, string][]): Promise<T> =>
    send({ method: "GET", path: paths.get, query: [...more, ...query] });
  const inQuery = queryOf(filters);
  if (inQuery && new URLSearchParams(inQuery).toString().length <= MAX_QUERY_LENGTH) return get(inQuery);
  try {
    return await send({ method: "POST", path: paths.post, query, body: stringify(body) });
  } catch (error) {
    if (!(error instanceof EnrouteError)) throw error;
    // A browser names its own origin only in a POST, which fails if a proxy replaces the host.
    const isBlocked = ["http_status", "origin"].includes(error.kind) && [403, 404, 405].includes(error.status ?? 0);
    const fallback = inQuery ?? expanded;
    if (fallback && isBlocked) return get(fallback);
    throw error;
  }
}

/** Asks the gateway to describe a filter. `query` may add an event. */
export async function explain(
  transport: Transport,
  filter: WireFilter,
  { signal, query = [] }: Abortable & Pick<Call, "query">,
): Promise<Validation> {
  type Explained = { canonical: string; mentioned: string[]; warnings: { message: string }[]; match?: boolean };
  const paths = { get: "v1/explain", post: "v1/explain" };
  const { canonical, mentioned, warnings, match } = await sendFilters(
    { paths, query, filters: [["filter", filter]], body: { filter } },
    (call) => transport.json<Explained>({ ...call, isIdempotent: true, signal }),
  );
  const validation = { canonical, attributes: mentioned, warnings: warnings.map((warning) => warning.message) };
  return match === undefined ? validation : { ...validation, matches: match };
}
