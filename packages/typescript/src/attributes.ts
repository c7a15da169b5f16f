/** The attributes of received events. The gateway sends only those that an event's document may lack. */

import { isUnknownOption } from "./errors.js";
import type { JsonObject } from "./json.js";

/** Makes a call that asks for attributes. An older gateway refuses that before it acts, and is then asked for none. */
export async function withAttributes<T>(send: (asks: boolean) => Promise<T>): Promise<T> {
  try {
    return await send(true);
  } catch (error) {
    if (!isUnknownOption(error, "attributes")) throw error;
    return send(false);
  }
}

export function attributesQuery(query: [string, string][], asks: boolean): [string, string][] {
  return asks ? [...query, ["attributes", ""]] : query;
}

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
