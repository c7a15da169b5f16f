/** The attributes of received events. The gateway sends only those that an event's document may lack. */

import type { JsonObject } from "./json.js";

/** Lists the values of a document under dotted names. A null is not an attribute. */
function* flatten(document: JsonObject, prefix: string): Generator<[string, JsonObject[string]]> {
  for (const [key, value] of Object.entries(document)) {
    if (value === null) continue;
    if (typeof value === "object" && !Array.isArray(value)) yield* flatten(value, `${prefix}${key}.`);
    else yield [prefix + key, value];
  }
}

/** The property `attributes` of an event without a payload. It is not enumerable, because it only repeats `data`. */
export const DERIVED_ATTRIBUTES: PropertyDescriptor = {
  configurable: true,
  get(this: { data: JsonObject }): JsonObject {
    return Object.fromEntries(flatten(this.data, ""));
  },
  set(this: object, value: unknown): void {
    Object.defineProperty(this, "attributes", { value, writable: true, enumerable: true });
  },
};
