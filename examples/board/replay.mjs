// Replays January 2013 at New York's airports on a fast clock, as the status events that an airport would publish.
// See index.html for the commands.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { gunzipSync } from "node:zlib";

/**
 * A line of the data file.
 * @typedef {{ origin: string, day: number, hour: number } & (
 *   | { kind: "flight", minute: number, carrier: string, flight: number, dest: string, dep_delay?: number }
 *   | { kind: "weather", temp?: number, wind_speed?: number, visib?: number }
 * )} Line
 */

/** The clock counts minutes of local time since the start of the month, and advances by this many at a time. */
const STEP = 5;
const MONTH_START = Date.parse("2013-01-01T00:00Z");
const DATA = new URL("../data/nyc-2013-01.jsonl.gz", import.meta.url);

/** @type {(minutes: number) => string} */
const timeOf = (minutes) => new Date(MONTH_START + minutes * 60_000).toISOString().slice(0, 16);

/** @type {(line: { carrier: string, flight: number }) => string} */
const nameOf = ({ carrier, flight }) => `${carrier} ${flight}`;

/** @type {(time: string) => number} */
function minutesOf(time) {
  const minutes = (Date.parse(`${time}Z`) - MONTH_START) / 60_000;
  if (!(minutes >= 0)) throw new Error(`${time} is not a time in or after January 2013, such as 2013-01-30T16:00`);
  return Math.floor(minutes / STEP) * STEP;
}

/**
 * Returns the events of each step. A late flight is `waiting`, with a growing delay, until it has `departed`.
 * @param {Line[]} lines
 * @returns {Map<number, object[]>}
 */
function schedule(lines) {
  /** @type {Map<number, object[]>} */
  const steps = new Map();
  /** @type {(minutes: number, event: object) => void} */
  const add = (minutes, event) => {
    const step = Math.ceil(minutes / STEP) * STEP;
    steps.set(step, [...(steps.get(step) ?? []), event]);
  };
  for (const line of lines) {
    const { origin } = line;
    const hour = ((line.day - 1) * 24 + line.hour) * 60;
    if (line.kind === "weather") {
      const weather = { kind: "airport", origin, temp: line.temp, wind: line.wind_speed, visibility: line.visib };
      for (let now = hour; now < hour + 60; now += STEP) add(now, { ...weather, time: timeOf(now) });
      continue;
    }
    const [due, delay] = [hour + line.minute, line.dep_delay];
    const flight = { kind: "status", flight: nameOf(line), origin, dest: line.dest, due: timeOf(due) };
    for (let now = Math.ceil(due / STEP) * STEP; now < due + (delay ?? 0); now += STEP) {
      add(now, { ...flight, state: "waiting", delay: now - due });
    }
    add(due + (delay ?? 0), { ...flight, state: delay === undefined ? "cancelled" : "departed", delay });
  }
  return steps;
}

const { values: options } = parseArgs({
  options: {
    broker: { type: "string", default: "http://127.0.0.1:7480" },
    from: { type: "string", default: "2013-01-30T16:00" },
    until: { type: "string", default: "2013-02-01T06:00" },
    // Simulated minutes per second.
    speed: { type: "string", default: "5" },
  },
});
const [from, until, speed] = [minutesOf(options.from), minutesOf(options.until), Number(options.speed)];
if (!(speed > 0)) throw new Error("--speed must be a positive number");
if (until < from) throw new Error("--until is before --from");

/** @type {(events: object[]) => Promise<void>} */
async function publish(events) {
  const response = await fetch(`${options.broker}/v1/events`, { method: "POST", body: JSON.stringify(events) });
  const body = await response.text();
  if (!response.ok) throw new Error(`the broker refused the events: ${body}`);
}

const text = gunzipSync(readFileSync(DATA)).toString().trim();
const lines = text.split("\n").map((line) => /** @type {Line} */ (JSON.parse(line)));
const steps = schedule(lines);

// An earlier replay may have stopped while flights were waiting.
const flights = new Set(lines.flatMap((line) => (line.kind === "flight" ? [nameOf(line)] : [])));
await publish([...flights].map((flight) => ({ kind: "status", flight, state: "scheduled" })));
for (let now = from; now <= until; now += STEP) {
  await Promise.all([publish(steps.get(now) ?? []), sleep((1000 * STEP) / speed)]);
}
