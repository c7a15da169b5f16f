/** One stream of events, read as server-sent events, because only those carry a position to resume from. */

import type { WireEvent, WireGap } from "./event.js";
import { parse } from "./json.js";
import { LineReader } from "./lines.js";
import type { Call, Transport } from "./transport.js";

/** An event or a notification. */
export type StreamItem =
  | (WireEvent & { subscriptions: string[]; position: string })
  | { gap: WireGap }
  | { complete: { source: string } }
  | { lost: number }
  | { missing: string[] }
  | { warning: string }
  | { ended: string };

export class EventStream {
  /** The position after the last event that `read` has returned. */
  position = "";
  readonly #lines: LineReader;
  #nextPosition = "";
  /** The items that `open` has read ahead. */
  #items: StreamItem[] = [];

  private constructor(lines: LineReader) {
    this.#lines = lines;
  }

  /** Resolves when the filters are active. The call's signal also closes the stream. */
  static open(transport: Transport, call: Call & { signal: AbortSignal }): Promise<EventStream> {
    const headers = { ...call.headers, accept: "text/event-stream" };
    return transport.call({ ...call, headers, isStream: true }, async (response) => {
      const stream = new EventStream(new LineReader(transport, response, call.signal));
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
    for (const line of await this.#lines.read()) this.#readLine(line);
    return this.#items.splice(0);
  }

  close(): void {
    this.#lines.close();
  }

  #readLine(line: string): void {
    if (line.startsWith("id: ")) {
      this.#nextPosition = line.slice("id: ".length);
      // The first id stands alone. Every later one precedes its event, and counts only once that has arrived.
      this.position ||= this.#nextPosition;
    } else if (line.startsWith("data: ")) {
      const item = parse(line.slice("data: ".length)) as StreamItem;
      if ("id" in item) item.position = this.position = this.#nextPosition;
      else if ("gap" in item || "complete" in item) this.position = this.#nextPosition;
      this.#items.push(item);
    }
  }
}
