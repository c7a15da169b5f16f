/** JSON that keeps large integers, and refuses values that `JSON.stringify` would silently change. */

import { InvalidInputError } from "./errors.js";

/** The linter's version of TypeScript lacks these additions of ES2026. */
declare const JSON: typeof globalThis.JSON & {
  parse(text: string, reviver: (name: string, value: unknown, context: { source?: string }) => unknown): unknown;
  rawJSON(text: string): unknown;
};

/** A value in a received event. An integer beyond ±(2^53 − 1) is a `bigint`. */
export type Json = string | number | bigint | boolean | null | Json[] | JsonObject;

/** The content of a received event. */
export interface JsonObject {
  [name: string]: Json;
}

/** Returns 128 random bits in hexadecimal. `crypto.randomUUID` is missing on pages that are served without TLS. */
export function randomId(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Matches every integer beyond ±(2^53 − 1), and little else. */
const LARGE_INTEGER = /(?<![".\d])(?:9\d{15}|\d{17})/;

export function parse(text: string): unknown {
  // A reviver makes parsing several times slower.
  if (!LARGE_INTEGER.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_: string, value: unknown, { source = "" }: { source?: string }) =>
    !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? BigInt(source) : value,
  );
}

function unrepresentable(name: string, what: string, hint: string): InvalidInputError {
  return new InvalidInputError("unrepresentable", `${name ? `"${name}"` : "the event"} is ${what}`, hint);
}

function typeName(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** Serializes a value. Members that are `undefined` are omitted. */
export function stringify(root: unknown): string {
  function replace(this: Record<string, unknown>, name: string, value: unknown): unknown {
    const original = this[name];
    if (typeof original === "bigint") return JSON.rawJSON(original.toString());
    if (typeof value === "number" && !Number.isFinite(value)) {
      throw unrepresentable(name, `${value}, which JSON cannot represent`, "use null, or omit the value");
    }
    if (original instanceof Date && value === null) throw unrepresentable(name, "an invalid date", "correct the date");
    const isScalar = value === null || !["object", "function", "symbol"].includes(typeof value);
    if (ArrayBuffer.isView(original) || !(isScalar || ["Object", "Array"].includes(typeName(value)))) {
      const hint = "convert it to an object, an array or a string, or send bytes with publishTopic()";
      throw unrepresentable(name, `a ${typeName(original)}, which JSON cannot represent`, hint);
    }
    return value;
  }
  try {
    return JSON.stringify(root, replace);
  } catch (cause) {
    if (cause instanceof InvalidInputError) throw cause;
    const hint = "remove circular references and very deep nesting";
    throw new InvalidInputError("unrepresentable", "the value cannot be converted to JSON", hint, cause);
  }
}

/** Serializes an event, and returns the dotted names of its dates, which become timestamps. */
export function stringifyEvent(event: unknown): { text: string; times: string[] } {
  if (typeName(event) !== "Object") {
    const hint = "pass an object, or several objects to publishBatch()";
    throw unrepresentable("", `of type ${typeName(event)}, not an object`, hint);
  }
  const text = stringify(event);
  return { text, times: datesIn(event as object, "") };
}

function datesIn(object: object, prefix: string): string[] {
  if ("toJSON" in object && typeof object.toJSON === "function") return [];
  const names: string[] = [];
  for (const [name, value] of Object.entries(object) as [string, unknown][]) {
    if (value instanceof Date) names.push(prefix + name);
    else if (typeof value === "object" && value !== null && !Array.isArray(value)) {
      names.push(...datesIn(value, `${prefix}${name}.`));
    }
  }
  return names;
}
