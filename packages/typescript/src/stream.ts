/** One response of `GET /v1/events`, read as server-sent events, because only those carry a position to resume from. */

import { Scope, onAbort } from "./async.js";
import { ConnectionError } from "./errors.js";
import type { WireEvent, WireGap } from "./event.js";
import { parse } from "./json.js";
import type { Call, Transport } from "./transport.js";

/** An event or a notification. */
export type StreamItem =
  | (WireEvent & { subscriptions: string[]; position: string })
  | { gap: WireGap }
  | { lost: number }
  | { missing: string[] }
  | { warning: string }
  | { ended: string };

/** The gateway sends a heartbeat every 15 s, so this much silence means that the connection is dead. */
const IDLE_TIMEOUT = 45_000;

export class EventStream {
  /** The position after the last event that `read` has returned. */
  position = "";
  readonly #transport: Transport;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly #scope: Scope;
  readonly #decoder = new TextDecoder();
  #partialLine = "";
  #nextPosition = "";
  /** The items that `open` has read ahead. */
  #items: StreamItem[] = [];

  private constructor(transport: Transport, response: Response, signal: AbortSignal) {
    this.#transport = transport;
    this.#reader = (response.body ?? new ReadableStream<Uint8Array>()).getReader();
    this.#scope = new Scope(signal);
    onAbort(this.#scope.signal, () => void this.#reader.cancel().catch(() => undefined));
  }

  /** Resolves when the filters are active. The call's signal also closes the stream. */
  static open(transport: Transport, call: Call & { signal: AbortSignal }): Promise<EventStream> {
    return transport.call({ ...call, headers: { ...call.headers, accept: "text/event-stream" } }, async (response) => {
      const stream = new EventStream(transport, response, call.signal);
      try {
        while (!stream.position) stream.#items = await stream.read();
      } catch (error) {
        stream.close();
        throw error;
      }
      return stream;
    });
  }

  /** The brokers that had not confirmed the filters. Valid until the first `read`. */
  get unconfirmedBrokers(): string[] {
    return this.#items.flatMap((item) => ("missing" in item ? item.missing : []));
  }

  /** Waits for more data, and returns the items that are complete. Throws at the end of the stream. */
  async read(): Promise<StreamItem[]> {
    if (this.position && this.#items.length > 0) return this.#items.splice(0);
    this.#scope.setTimeout(IDLE_TIMEOUT, () => new Error(`no heartbeat for ${IDLE_TIMEOUT} ms`));
    try {
      const { done, value } = await this.#reader.read();
      this.#scope.signal.throwIfAborted();
      if (done) throw new Error("the stream has ended");
      const lines = this.#decoder.decode(value, { stream: true }).split("\n");
      lines[0] = this.#partialLine + (lines[0] ?? "");
      this.#partialLine = lines.pop() ?? "";
      for (const line of lines) this.#readLine(line);
      return this.#items.splice(0);
    } catch (cause) {
      throw cause instanceof ConnectionError ? cause : this.#transport.connectionError(cause);
    } finally {
      this.#scope.clearTimeout();
    }
  }

  close(): void {
    this.#scope.abort();
    this.#scope.release();
  }

  #readLine(line: string): void {
    if (line.startsWith("id: ")) {
      this.#nextPosition = line.slice("id: ".length);
      // The first id stands alone. Every later one precedes its event, and counts only once that has arrived.
      this.position ||= this.#nextPosition;
    } else if (line.startsWith("data: ")) {
      const item = parse(line.slice("data: ".length)) as StreamItem;
      if ("id" in item) item.position = this.position = this.#nextPosition;
      this.#items.push(item);
    }
  }
}
