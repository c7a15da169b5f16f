/** The errors of this package. Each has a stable `kind`, a `hint` and, unless it starts here, a `cause`. */

/** An error response of the broker, as in RFC 9457. Some kinds have further members. */
export interface Problem {
  status: number;
  kind: string;
  detail: string;
  hint?: string;
  [member: string]: unknown;
}

/** The base class of all errors. An aborted call rejects with its signal's `reason` instead. */
export class EnrouteError extends Error {
  override name = "EnrouteError";
  /** A stable identifier in snake case, such as `no_responders`. */
  readonly kind: string;
  /** A suggested remedy. */
  readonly hint: string;
  /** The HTTP status, if there was a response. */
  status?: number;
  /** After a failed publication, the number of events that are known to be published. */
  published?: number;

  /** `cause` is the broker's {@link Problem}, or the error of the network layer. */
  constructor(kind: string, message: string, hint: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.kind = kind;
    this.hint = hint;
  }
}

/** The broker cannot be reached, the connection has failed, or the broker is temporarily unavailable. */
export class ConnectionError extends EnrouteError {
  override name = "ConnectionError";
}

/** An event, a filter or an option is invalid, or exceeds a limit. */
export class InvalidInputError extends EnrouteError {
  override name = "InvalidInputError";
}

/** A filter is invalid. */
export class FilterError extends InvalidInputError {
  override name = "FilterError";
  /** The position of the error, as arguments for `filter.slice`. */
  span: [number, number] = [0, 0];
}

/** The token is missing or invalid, or its user lacks a right. */
export class PermissionError extends EnrouteError {
  override name = "PermissionError";
}

/** The durable subscription does not exist. */
export class NotFoundError extends EnrouteError {
  override name = "NotFoundError";
}

/** The call conflicts with the broker's state. For example, another consumer has taken over. */
export class ConflictError extends EnrouteError {
  override name = "ConflictError";
}

/** No subscription matches a request. */
export class NoRespondersError extends EnrouteError {
  override name = "NoRespondersError";
}

/** No reply to a request has arrived in time. */
export class TimeoutError extends EnrouteError {
  override name = "TimeoutError";
}

/** The client has been closed. */
export class ClosedError extends EnrouteError {
  override name = "ClosedError";
}

/** Returns the class of a problem, and the hint to use if the broker has sent none. */
function classify({ status, kind, span }: Problem): [typeof EnrouteError, string] {
  if (kind === "no_responders") return [NoRespondersError, "start a responder whose filter matches the request"];
  if (kind === "timeout") return [TimeoutError, "check that the responder replies, or raise the timeout"];
  if (kind === "unknown_parameter") return [InvalidInputError, "upgrade the broker to this package's release"];
  if (Array.isArray(span)) return [FilterError, "correct the filter, and pass values in `params`"];
  switch (status) {
    case 401:
      return [PermissionError, "pass a valid `token` to connect()"];
    case 403:
    case 421:
      return [PermissionError, "ask the broker's administrator for this right"];
    case 404:
      return [NotFoundError, "check the name, and that the broker is of this package's release"];
    case 409:
    case 422:
      return [ConflictError, "inspect the broker with `enroute status` and `enroute durable list`"];
    case 429:
    case 502:
    case 503:
    case 504:
      return [ConnectionError, "try again later, and check the broker with `enroute status`"];
    default:
      return status < 500
        ? [InvalidInputError, "correct the input that the message names"]
        : [EnrouteError, "look for the cause in the broker's log"];
  }
}

export function errorOf(problem: Problem): EnrouteError {
  const [ErrorClass, hint] = classify(problem);
  // The broker's general hints about a token do not say where this package takes one.
  const isGeneral = problem.status === 401 && /Authorization|a valid token/.test(problem.hint ?? "");
  const brokerHint = isGeneral ? undefined : problem.hint;
  const error = new ErrorClass(problem.kind, problem.detail, brokerHint ?? hint, problem);
  error.status = problem.status;
  if (typeof problem["published"] === "number") error.published = problem["published"];
  if (error instanceof FilterError && typeof problem["filter"] === "string") {
    // The broker counts bytes of UTF-8.
    const bytes = new TextEncoder().encode(problem["filter"]);
    const index = (offset: number): number => new TextDecoder().decode(bytes.subarray(0, offset)).length;
    const [start, end] = problem["span"] as [number, number];
    error.span = [index(start), index(end)];
  }
  return error;
}

/** Refuses options that would have no effect, such as misspelt ones in code without type checks. */
export function checkOptions<T extends object>(options: T, known: readonly (keyof T & string)[]): void {
  if (typeof options !== "object" || options === null) {
    const hint = "calls take no subject and no callback: publish an object, and read events with `for await`";
    throw new InvalidInputError("option", "the options are not an object", hint);
  }
  const unknown = Object.keys(options).find((name) => !(known as readonly string[]).includes(name));
  if (unknown !== undefined) {
    throw new InvalidInputError("option", `unknown option "${unknown}"`, `the options are ${known.join(", ")}`);
  }
}

export function closedError(): ClosedError {
  return new ClosedError("closed", "the client has been closed", "await all calls before close(), or connect again");
}
