/** One WebSocket that carries streaming requests. It looks like `fetch`, so their readers work with either. */

import { onAbort } from "./async.js";
import { IDLE_TIMEOUT } from "./lines.js";

type GatewayFrame =
  | { type: "response"; id: number; status: number; headers: Record<string, string> }
  | { type: "data"; id: number; text: string }
  | { type: "end"; id: number }
  | { type: "heartbeat" };

interface Stream {
  respond(init: ResponseInit): void;
  write(text: string): void;
  end(): void;
  fail(error: unknown): void;
}

const SUBPROTOCOL = "enroute.v1";
/** Credit is returned in parts of this size. It must be below the gateway's window of 256 KiB. */
const CREDIT_BYTES = 64 << 10;
/** A larger message would make the gateway close the socket. */
const MAX_MESSAGE_BYTES = 128 << 10;
/** A socket without streams stays open for this time, because a page often replaces one query with another. */
const LINGER_TIME = 2_000;

/** The error of a socket that has never opened. Browsers do not reveal the reason. */
export class HandshakeError extends Error {}

export class Socket {
  isClosed = false;
  readonly #socket: WebSocket;
  readonly #streams = new Map<number, Stream>();
  readonly #encoder = new TextEncoder();
  /** The messages that wait for the handshake, or `null` after it. */
  #unsent: string[] | null = [];
  #lastId = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(url: URL) {
    this.#socket = new WebSocket(url.href.replace(/^http/, "ws"), SUBPROTOCOL);
    this.#socket.onopen = () => {
      for (const message of this.#unsent ?? []) this.#socket.send(message);
      this.#unsent = null;
    };
    this.#socket.onmessage = ({ data }: MessageEvent<string>) => this.#receive(JSON.parse(data) as GatewayFrame);
    this.#socket.onerror = () => this.close("the WebSocket has failed");
    this.#socket.onclose = ({ reason }) => this.close(reason || "the WebSocket was closed");
    this.#restartTimer();
  }

  /** Sends a `POST` if there is a body, and otherwise a `GET`. */
  request(path: string, headers: Headers, body: string | undefined, signal: AbortSignal): Promise<Response> {
    const id = (this.#lastId += 1);
    const fields: Record<string, string> = {};
    headers.forEach((value, name) => (fields[name] = value));
    const open = { type: "open", id, path, headers: fields, body };
    if (this.#encoder.encode(JSON.stringify(open)).length > MAX_MESSAGE_BYTES) {
      return Promise.resolve(new Response("the request is too large", { status: 413 }));
    }
    return new Promise((resolve, reject) => {
      this.#streams.set(id, this.#newStream(id, resolve, reject));
      if (this.#streams.size === 1) this.#restartTimer();
      this.#send(open);
      onAbort(signal, () => this.#cancel(id, signal.reason));
    });
  }

  close(reason: string): void {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.#timer);
    for (const stream of this.#streams.values()) stream.fail(new (this.#unsent ? HandshakeError : Error)(reason));
    this.#streams.clear();
    this.#socket.close();
  }

  #newStream(id: number, resolve: (response: Response) => void, reject: (error: unknown) => void): Stream {
    const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
    const writer = writable.getWriter();
    const cancel = (reason: unknown): void => this.#cancel(id, reason);
    writer.closed.catch(cancel);
    let bytes = 0;
    const onRead = (count: number): void => {
      if ((bytes += count) < CREDIT_BYTES) return;
      this.#send({ type: "credit", id, bytes });
      bytes = 0;
    };
    const end = (): void => void writer.close().catch(cancel);
    return {
      respond: (init) => resolve(new Response(readable, init)),
      write: (text) => {
        const chunk = this.#encoder.encode(text);
        // A write resolves when the reader has asked for its chunk.
        writer.write(chunk).then(() => onRead(chunk.length), cancel);
      },
      end,
      // The reader still gets the chunks that have arrived.
      fail: (error) => {
        reject(error);
        end();
      },
    };
  }

  #receive(frame: GatewayFrame): void {
    if (this.isClosed) return;
    const stream = "id" in frame ? this.#streams.get(frame.id) : undefined;
    if (frame.type === "response") stream?.respond({ status: frame.status, headers: frame.headers });
    else if (frame.type === "data") stream?.write(frame.text);
    else if (frame.type === "end" && this.#streams.delete(frame.id)) stream?.end();
    this.#restartTimer();
  }

  #cancel(id: number, reason: unknown): void {
    this.#streams.get(id)?.fail(reason);
    if (!this.#streams.delete(id)) return;
    this.#send({ type: "close", id });
    // A handshake that hangs must not be kept for the next attempt.
    if (this.#streams.size === 0 && this.#unsent) this.close("the WebSocket is unused");
    else if (this.#streams.size === 0) this.#restartTimer();
  }

  #send(frame: object): void {
    if (this.#unsent) this.#unsent.push(JSON.stringify(frame));
    else if (!this.isClosed) this.#socket.send(JSON.stringify(frame));
  }

  #restartTimer(): void {
    clearTimeout(this.#timer);
    const time = this.#streams.size === 0 ? LINGER_TIME : IDLE_TIMEOUT;
    this.#timer = setTimeout(() => this.close(`no heartbeat for ${time} ms`), time);
  }
}
