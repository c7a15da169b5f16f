/** The lines of a streaming response. */

import { Scope, onAbort } from "./async.js";
import type { Transport } from "./transport.js";

/** The gateway sends a heartbeat every 15 s, so this much silence means that the connection is dead. */
export const IDLE_TIMEOUT = 45_000;

export class LineReader {
  readonly #transport: Transport;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly #scope: Scope;
  readonly #decoder = new TextDecoder();
  #partialLine = "";

  /** The signal closes the reader. */
  constructor(transport: Transport, response: Response, signal: AbortSignal) {
    this.#transport = transport;
    this.#reader = (response.body ?? new ReadableStream<Uint8Array>()).getReader();
    this.#scope = new Scope(signal);
    onAbort(this.#scope.signal, () => void this.#reader.cancel().catch(() => undefined));
    transport.keepLease(response.headers, this.#scope.signal);
  }

  /** Waits for more data, and returns the lines that are complete. Throws a `ConnectionError` at the end. */
  async read(): Promise<string[]> {
    this.#scope.setTimeout(IDLE_TIMEOUT, () => new Error(`no heartbeat for ${IDLE_TIMEOUT} ms`));
    try {
      const { done, value } = await this.#reader.read();
      this.#scope.signal.throwIfAborted();
      if (done) throw new Error("the stream has ended");
      const lines = this.#decoder.decode(value, { stream: true }).split("\n");
      lines[0] = this.#partialLine + (lines[0] ?? "");
      this.#partialLine = lines.pop() ?? "";
      return lines;
    } catch (cause) {
      throw this.#transport.connectionError(cause);
    } finally {
      this.#scope.clearTimeout();
    }
  }

  close(): void {
    this.#scope.abort();
    this.#scope.release();
  }
}
