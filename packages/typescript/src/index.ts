/** A client for Enroute's HTTP API, for Node and browsers. Start with {@link connect}. */

export type { Abortable } from "./async.js";
export { Client, type Status, connect } from "./client.js";
export type {
  ConsumerOptions,
  DurableMessage,
  DurableOptions,
  GroupMessage,
  GroupOptions,
  NackOptions,
  RequestMessage,
  SharedMessage,
  SharedOptions,
} from "./consumer.js";
export type { DurableHandle, DurableInfo, DurableSettings, PeekedEvent, Position } from "./durable.js";
export {
  ClosedError,
  ConflictError,
  ConnectionError,
  EnrouteError,
  FilterError,
  InvalidInputError,
  NoRespondersError,
  NotFoundError,
  PermissionError,
  type Problem,
  TimeoutError,
} from "./errors.js";
export type { Content, Delivery, Gap, ReceiveOptions, Receiver, TraceContext } from "./event.js";
export { allOf, topic } from "./filter.js";
export type { BoundFilter, CombinedFilter, Filter, ParamValue, Params, Validation } from "./filter.js";
export type { Json, JsonObject } from "./json.js";
export type { Change, Key, LiveOptions, LiveQuery, LiveSource } from "./live.js";
export type {
  BatchReceipt,
  DeliveryOptions,
  PublishOptions,
  Receipt,
  Replies,
  RequestOptions,
  TopicOptions,
} from "./publish.js";
export type { Recipients } from "./recipients.js";
export type { FilterEntry, FilterSet, MatchedMessage, PutReport, ReplaceReport, SetConsumerOptions } from "./sets.js";
export type { SubscribeOptions, Subscription } from "./subscription.js";
export type { ClientOptions } from "./transport.js";
