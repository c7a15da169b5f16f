/** HTTP calls with timeouts and retries, and the budget of connections in browsers. */

import { type Abortable, MAX_TIMEOUT, Scope, sleep } from "./async.js";
import { ConnectionError, EnrouteError, InvalidInputError, type Problem, errorOf } from "./errors.js";
import { parse } from "./json.js";
import { keepLease } from "./lease.js";
import { HandshakeError, Socket } from "./socket.js";
import { TokenSource } from "./token.js";

/** The options of `connect`. Its `signal` closes the client. All times are in milliseconds. */
export interface ClientOptions extends Abortable {
  /**
   * A token from `enroute token`, a JWT, or a function that returns one. The function is called at the first use, when
   * the broker refuses the token, and before the token of a subscription, a live query or a consumer expires.
   */
  token?: string | (() => string | Promise<string>) | undefined;
  /** With `"websocket"`, all plain subscriptions and live queries share one WebSocket. Default: `"http"`. */
  transport?: "http" | "websocket" | undefined;
  /** How long to wait for a response. Default: 30,000. */
  timeout?: number;
  /** How long a call is retried while the broker is unavailable. Default: 30,000. Receivers retry without a limit. */
  retryTimeout?: number;
  /** Is called before each retry, for logging. */
  onRetry?: (error: ConnectionError) => void;
  /**
   * The number of connections that may wait for events. With a finite number, plain subscriptions share one connection.
   * Default: 4 in browsers, which open at most six HTTP/1.1 connections to a host, and otherwise `Infinity`.
   */
  maxWaitingConnections?: number;
  /** Replaces the global `fetch`. */
  fetch?: typeof fetch;
}

export interface Call extends Abortable {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  path: string;
  query?: [string, string][];
  headers?: Record<string, string | undefined>;
  body?: RequestInit["body"];
  /** Whether the call may be repeated although the broker may have executed it. */
  isIdempotent: boolean;
  /** The time for which the broker may hold the call on purpose. It extends the timeout. */
  wait?: number;
  retryTimeout?: number;
  /** Whether the call belongs to a stream, and so uses the WebSocket if there is one. */
  isStream?: boolean;
  /** Whether the call continues a receiver that the broker has accepted before. */
  isEstablished?: boolean;
}

const DEFAULT_TIMEOUT = 30_000;
const INITIAL_RETRY_DELAY = 100;
const MAX_RETRY_DELAY = 2_000;
/** Two of a browser's six connections stay free for publications and acknowledgements. */
const BROWSER_WAITING_CONNECTIONS = 4;
const HANDSHAKE: Call = { method: "GET", path: "v1/socket", isIdempotent: true };

/** Node's error codes for a request that was certainly not sent. Browsers do not reveal the reason for a failure. */
const UNSENT_CODES = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];
/** Node's error codes for a connection that was established and then broke. */
const BROKEN_CODES = ["ECONNRESET", "EPIPE", "UND_ERR_SOCKET"];
/** The broker's reasons for refusing a token whose key it does not have. */
const KEY_REASONS: unknown[] = ["unknown_key", "signature"];

/** The waiting connections of all clients by origin, because a browser's limit applies to their sum. */
const waitingConnections = new Map<string, number>();

function isBrowser(): boolean {
  return typeof navigator !== "undefined" && navigator.userAgent.startsWith("Mozilla/");
}

function errorCode(error: unknown): string {
  if (!(error instanceof Error)) return "";
  return "code" in error && typeof error.code === "string" ? error.code : errorCode(error.cause);
}

function parseAddress(address: string | URL): URL {
  const hint = 'pass the address of `enroute run --http`, such as "http://localhost:7480", and a token in `token`';
  let url: URL;
  try {
    url = new URL(address, typeof location === "undefined" ? undefined : location.href);
  } catch (cause) {
    throw new InvalidInputError("address", "the broker's address is not a URL", hint, cause);
  }
  if (!["http:", "https:"].includes(url.protocol) || url.username || url.password || url.search) {
    throw new InvalidInputError("address", "the address must be an HTTP URL without credentials or a query", hint);
  }
  if (!url.pathname.endsWith("/")) url.pathname += "/";
  return url;
}

/** Checks an option that is a time in milliseconds or a count. */
export function atLeast(minimum: number, name: string, value: number): number {
  if (typeof value === "number" && value >= minimum) return value;
  throw new InvalidInputError("option", `${name} is ${value}`, `pass a number of at least ${minimum}`);
}

/** Formats an optional time in milliseconds for the HTTP API. */
export function durationText(name: string, milliseconds: number | undefined): string | undefined {
  return milliseconds === undefined ? undefined : `${Math.ceil(atLeast(0, name, milliseconds))}ms`;
}

function usesSocket({ transport = "http" }: ClientOptions): boolean {
  if (!["http", "websocket"].includes(transport)) {
    throw new InvalidInputError("option", `unknown transport "${transport}"`, 'pass "http" or "websocket"');
  }
  return transport === "websocket";
}

async function problemOf(response: Response): Promise<Problem> {
  const text = await response.text();
  if (response.headers.get("content-type")?.startsWith("application/problem+json")) return parse(text) as Problem;
  return {
    status: response.status,
    kind: "http_status",
    detail: `the server responded with status ${response.status}: ${text.slice(0, 200)}`,
    hint: "check that the address is that of a broker's HTTP gateway, and check any proxy in front of it",
  };
}

export class Transport {
  readonly maxWaitingConnections: number;
  readonly retryTimeout: number;
  readonly usesSocket: boolean;
  readonly #base: URL;
  readonly #options: ClientOptions;
  readonly #timeout: number;
  readonly #lifetime = new AbortController();
  readonly #tokens: TokenSource;
  /** The token and the kind of call that have led to a response. */
  readonly #requests = new WeakMap<Headers, { token: string | undefined; isStream: boolean }>();
  #socket: Socket | undefined;
  #hasSocketWorked = false;
  #hasConnected = false;

  constructor(address: string | URL, options: ClientOptions) {
    this.#base = parseAddress(address);
    this.#options = options;
    this.#timeout = atLeast(1, "timeout", options.timeout ?? DEFAULT_TIMEOUT);
    this.retryTimeout = atLeast(0, "retryTimeout", options.retryTimeout ?? DEFAULT_TIMEOUT);
    const maxWaiting = options.maxWaitingConnections ?? (isBrowser() ? BROWSER_WAITING_CONNECTIONS : Infinity);
    this.maxWaitingConnections = atLeast(1, "maxWaitingConnections", maxWaiting);
    this.usesSocket = usesSocket(options);
    this.#tokens = new TokenSource(() => options.token, Math.min(this.#timeout, MAX_TIMEOUT), this.signal);
  }

  /** Aborts when the client is closed. */
  get signal(): AbortSignal {
    return this.#lifetime.signal;
  }

  /** The number of connections that can still wait for events. */
  get freeConnections(): number {
    return this.maxWaitingConnections - (waitingConnections.get(this.#base.origin) ?? 0);
  }

  close(reason: unknown): void {
    this.#lifetime.abort(reason);
    this.#socket?.close("the client has been closed");
  }

  /** Like `reserveConnection`, for a stream, which needs no connection of its own on a WebSocket. */
  reserveStream(): () => void {
    return this.usesSocket ? () => undefined : this.reserveConnection();
  }

  /** Reserves a connection that waits for events. Returns a function that releases it, and must be called once. */
  reserveConnection(): () => void {
    if (this.maxWaitingConnections === Infinity) return () => undefined;
    if (this.freeConnections < 1) {
      throw new InvalidInputError(
        "too_many_connections",
        `${this.maxWaitingConnections} connections to ${this.#base.origin} are already waiting for events`,
        'close a receiver, or use transport: "websocket"; behind an HTTP/2 proxy, raise `maxWaitingConnections`',
      );
    }
    const { origin } = this.#base;
    const add = (count: number): void => {
      waitingConnections.set(origin, (waitingConnections.get(origin) ?? 0) + count);
    };
    add(1);
    return () => add(-1);
  }

  /** Lets the stream or the consumer of a response outlive its token, until the signal aborts. */
  keepLease(headers: Headers, signal: AbortSignal): void {
    let request = this.#requests.get(headers);
    if (!request || !this.#tokens.isRenewable) return;
    // Behind a load balancer, only the WebSocket is sure to reach the same gateway.
    const call = { method: "POST", body: "", isIdempotent: true, isStream: request.isStream, signal } as const;
    void keepLease(headers, signal, async (id) => {
      await this.#tokens.refresh(request?.token);
      const renewed = await this.jsonWithHeaders<{ expires_in_ms: number }>({ ...call, path: `v1/leases/${id}` });
      request = this.#requests.get(renewed.headers);
      return renewed.body.expires_in_ms;
    });
  }

  /** Makes a call and returns its JSON response. */
  async json<T>(call: Call): Promise<T> {
    return (await this.jsonWithHeaders<T>(call)).body;
  }

  async jsonWithHeaders<T>(call: Call): Promise<{ body: T; headers: Headers }> {
    const { text, headers } = await this.call(call, async (response) => ({
      text: await response.text(),
      headers: response.headers,
    }));
    try {
      return { body: (call.method === "DELETE" && !text ? null : parse(text)) as T, headers };
    } catch (cause) {
      const hint = "check that the address is that of a broker's HTTP gateway";
      throw new EnrouteError("protocol", `the response of ${this.#base.origin} is not JSON`, hint, cause);
    }
  }

  /** Makes a call with retries. The timeout and the signal apply until `read` has returned. */
  async call<T>(call: Call, read: (response: Response) => Promise<T>): Promise<T> {
    const scope = new Scope(call.signal, this.signal);
    let deadline: number | undefined;
    try {
      for (let delay = INITIAL_RETRY_DELAY; ; delay = Math.min(2 * delay, MAX_RETRY_DELAY)) {
        try {
          return await this.#attemptWithToken(call, scope.signal, read);
        } catch (error) {
          scope.signal.throwIfAborted();
          deadline ??= Date.now() + (call.retryTimeout ?? this.retryTimeout);
          if (!(error instanceof ConnectionError) || !this.#mayRetry(call, error, delay)) throw error;
          if (Date.now() >= deadline) throw error;
          this.#options.onRetry?.(error);
        }
        // The random part keeps clients from returning to a restarted broker all at the same moment.
        await sleep(delay * (0.5 + Math.random() / 2), scope.signal);
      }
    } finally {
      scope.release();
    }
  }

  #mayRetry(call: Call, error: ConnectionError, delay: number): boolean {
    const code = errorCode(error);
    // A wrong address fails quickly. That includes the broker's port for native clients, which resets the connection.
    if (!this.#hasConnected && !(BROKEN_CODES.includes(code) && delay < MAX_RETRY_DELAY / 2)) return false;
    return call.isIdempotent || UNSENT_CODES.includes(code) || error.kind === "token_function";
  }

  /** Makes one attempt, and a second one with a new token if the broker has refused the first. */
  async #attemptWithToken<T>(call: Call, signal: AbortSignal, read: (response: Response) => Promise<T>): Promise<T> {
    for (let isFirst = true; ; isFirst = false) {
      signal.throwIfAborted();
      const token = await this.#tokens.get(signal);
      try {
        return await this.#attempt(call, token, signal, read);
      } catch (error) {
        if (!(error instanceof EnrouteError) || error.status !== 401 || !this.#tokens.isRenewable) throw error;
        this.#tokens.discard(token);
        // The provider may have begun to sign with a key that the broker will get soon.
        if (call.isEstablished && KEY_REASONS.includes((error.cause as Problem)["reason"])) {
          const hint = "add the provider's current keys to the issuer's key_file";
          throw new ConnectionError("token_key", "the broker has no key that verifies the token", hint, error);
        }
        // A token can expire in the middle of a batch.
        if (!isFirst || (error.published && !call.isIdempotent)) throw error;
      }
    }
  }

  async #attempt<T>(
    call: Call,
    token: string | undefined,
    signal: AbortSignal,
    read: (response: Response) => Promise<T>,
  ): Promise<T> {
    signal.throwIfAborted();
    const headers = this.#headers(call, token);
    const timeout = Math.min(this.#timeout + (call.wait ?? 0), MAX_TIMEOUT);
    const scope = new Scope(signal);
    scope.setTimeout(timeout, () => new Error(`no response within ${timeout} ms`));
    try {
      const response = await this.#send(call, headers, scope.signal);
      this.#requests.set(response.headers, { token, isStream: call.isStream ?? false });
      this.#hasConnected = true;
      if (!response.ok) throw errorOf(await problemOf(response));
      return await read(response);
    } catch (cause) {
      throw cause instanceof EnrouteError ? cause : this.connectionError(cause, !call.isIdempotent);
    } finally {
      scope.release();
    }
  }

  async #send(call: Call, headers: Headers, signal: AbortSignal, isRepeated = false): Promise<Response> {
    const url = new URL(call.path, this.#base);
    url.search = new URLSearchParams(call.query).toString();
    if (!call.isStream || !this.usesSocket) {
      const { method, body = null } = call;
      const send = this.#options.fetch ?? fetch;
      // With its cache, Chromium makes a request wait for an earlier one to the same URL.
      return send(url, { method, headers, body, signal, cache: "no-store" });
    }
    if (!this.#socket || this.#socket.isClosed) this.#socket = new Socket(new URL(HANDSHAKE.path, this.#base));
    try {
      const body = call.body as string | undefined;
      const response = await this.#socket.request(`/${call.path}${url.search}`, headers, body, signal);
      this.#hasSocketWorked = true;
      return response;
    } catch (error) {
      if (this.#hasSocketWorked || !(error instanceof HandshakeError)) throw error;
      // The same request over HTTP reveals the cause.
      const cause = errorOf(await problemOf(await this.#send(HANDSHAKE, headers, signal)));
      // A healthy gateway gives this answer too, so the failure may have been transient.
      if (cause.kind === "no_websocket" && !isRepeated) return this.#send(call, headers, signal, true);
      throw cause;
    }
  }

  #headers(call: Call, token: string | undefined): Headers {
    const headers = new Headers();
    for (const [name, value] of Object.entries({ ...call.headers, authorization: token && `Bearer ${token}` })) {
      if (!value) continue;
      // The message omits the value, which can be the token.
      if (!/^[\t -~]*$/.test(value)) {
        throw new InvalidInputError("option", `the ${name} header has an invalid character`, "use printable ASCII");
      }
      headers.set(name, value);
    }
    return headers;
  }

  connectionError(cause: unknown, mayBeExecuted = false): ConnectionError {
    const code = errorCode(cause);
    const reason = code || (cause instanceof Error ? cause.message : String(cause));
    const hints = ["check that the broker runs with --http at this address"];
    if (isBrowser()) hints.push("its setting `origins` must list this page's origin");
    if (mayBeExecuted && !UNSENT_CODES.includes(code)) hints.push("the broker may have executed the call");
    const message = `the connection to ${this.#base.origin} failed: ${reason}`;
    return new ConnectionError("connection", message, hints.join("; "), cause);
  }
}
