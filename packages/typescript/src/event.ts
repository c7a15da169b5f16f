/** Received events, and notifications about lost ones. */

import type { Abortable } from "./async.js";
import { DERIVED_ATTRIBUTES } from "./attributes.js";
import type { ConnectionError } from "./errors.js";
import type { Params } from "./filter.js";
import type { JsonObject } from "./json.js";

/** A W3C trace context. */
export interface TraceContext {
  traceparent?: string | undefined;
  tracestate?: string | undefined;
}

/** The content of an event or a reply. The type `T` is not checked at run time. */
export interface Content<T = JsonObject> extends TraceContext {
  /** The published object. Dates arrive as strings in RFC 3339. */
  data: T;
  /** The body of an MQTT message or of `publishTopic`. */
  payload?: Uint8Array;
  /** The MQTT topic, if the event has one that agrees with its levels. */
  topic?: string;
  /**
   * The values that filters see, under dotted names. They include those that a JSON payload lacks, such as the
   * `enroute.reason` of a dead letter.
   */
  attributes?: JsonObject;
}

/** A received event. */
export interface Delivery<T = JsonObject> extends Content<T> {
  /** The event's unique id. A redelivered event keeps it. */
  id: string;
  /** The milliseconds from the publication of a durable event until the gateway sent it. It is absent if unknown. */
  ageMs?: number;
}

/** A notification that a receiver may have missed events. */
export type Gap =
  /** Reliable or durable events between two ids are lost, or their broker is unreachable. */
  | { kind: "missing"; after: string; until: string; unreachable: boolean }
  /** Events were dropped because the receiver was too slow. */
  | { kind: "dropped"; count: number }
  /**
   * A shared connection was replaced, and no event arrived on both the old and the new one to show that none is lost.
   * With `lagging`, the old one had failed or was still behind after 5 s. Otherwise it was quiet for 250 ms, and has
   * lost events only if the network had stalled.
   */
  | { kind: "replaced"; lagging: boolean }
  /** The connection has failed. A subscription then receives the durable events that it has missed, but no others. */
  | { kind: "disconnected"; cause: ConnectionError };

/** The options of every subscription and consumer. Their `signal` closes them. */
export interface ReceiveOptions extends Abortable {
  params?: Params;
  /** Receives gap notifications, which otherwise go to `console.warn`. If it throws, `next` throws that error. */
  onGap?: (gap: Gap) => void;
}

export function warnAboutGap(gap: Gap): void {
  const described = gap.kind === "disconnected" ? { ...gap, cause: gap.cause.message } : gap;
  console.warn(`enroute-pubsub: events may have been missed: ${JSON.stringify(described)}`);
}

/** An event in a response of the HTTP API. */
export interface WireEvent extends TraceContext {
  id: string;
  age_ms?: number;
  matched?: string[];
  document: unknown;
  topic?: string;
  attributes?: JsonObject;
  payload?: string;
  payload_base64?: string;
}

/** A gap in a response of the HTTP API. */
export interface WireGap {
  after: string;
  until: string;
  unreachable: boolean;
}

export function contentOf<T>(wire: Omit<WireEvent, "id">): Content<T> {
  return addContent({ data: wire.document as T }, wire);
}

/** Adds the optional members in place, because a copy would lose derived attributes. */
function addContent<C extends Content<unknown>>(content: C, wire: Omit<WireEvent, "id">): C {
  if (wire.payload !== undefined) content.payload = new TextEncoder().encode(wire.payload);
  if (wire.payload_base64 !== undefined) {
    content.payload = Uint8Array.from(atob(wire.payload_base64), (character) => character.charCodeAt(0));
  }
  if (wire.traceparent !== undefined) content.traceparent = wire.traceparent;
  if (wire.tracestate !== undefined) content.tracestate = wire.tracestate;
  if (wire.topic !== undefined) content.topic = wire.topic;
  if (wire.attributes !== undefined) content.attributes = wire.attributes;
  else if (!content.payload) Object.defineProperty(content, "attributes", DERIVED_ATTRIBUTES);
  return content;
}

export function deliveryOf<T>(wire: WireEvent): Delivery<T> {
  const age = wire.age_ms !== undefined && { ageMs: wire.age_ms };
  const delivery = addContent({ id: wire.id, ...age, data: wire.document as T }, wire);
  return wire.matched ? Object.assign(delivery, { matched: wire.matched }) : delivery;
}

/** A source of events. Leaving a `for await` loop over it closes it. */
export interface Receiver<M> extends AsyncIterable<M> {
  /** Likely mistakes in the filter, such as a string without quotes. */
  readonly warnings: readonly string[];
  /** The brokers that had not confirmed the filter when it was registered. Their first events may be missed. */
  readonly unconfirmedBrokers: readonly string[];
  /** Waits for the next event, and returns `null` after `close`. Aborting the wait loses no event. */
  next(options?: Abortable): Promise<M | null>;
  close(options?: Abortable): Promise<void>;
}

export async function* iterate<M>(receiver: Pick<Receiver<M>, "next" | "close">): AsyncGenerator<M, void> {
  try {
    for (let message = await receiver.next(); message !== null; message = await receiver.next()) yield message;
  } finally {
    await receiver.close();
  }
}
