// Runs the example in examples/board, and compares its page with a query that is recomputed from the data file.
// With BOARD_SCREENSHOT=FILE, it also saves the picture for the manual.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { gunzipSync } from "node:zlib";
import { skip, startBrowser } from "./chromium.mjs";
import { Broker, REPOSITORY } from "./support.mjs";

const BOARD = join(REPOSITORY, "examples/board");
const FILES = { "/": "text/html", "/board.js": "text/javascript", "/board.css": "text/css" };
const data = gunzipSync(readFileSync(join(REPOSITORY, "examples/data/nyc-2013-01.jsonl.gz")));
const records = data.toString().trim().split("\n").map(JSON.parse);

function serveFile(request, response) {
  const [path] = request.url.split("?");
  if (!FILES[path]) return response.writeHead(404).end();
  const file = readFileSync(join(BOARD, path === "/" ? "index.html" : path));
  response.writeHead(200, { "content-type": FILES[path] }).end(file);
}

/** Returns the rows of the flights that have not left at a local time, and are late by at least this many minutes. */
function recompute(time, least, origin) {
  const now = Date.parse(`${time}-05:00`);
  const late = records
    .filter((record) => record.kind === "flight" && (!origin || record.origin === origin))
    .map((flight) => ({ ...flight, waited: (now - Date.parse(flight.time_hour)) / 60_000 - flight.minute }))
    .filter((flight) => flight.waited >= least && flight.waited < flight.dep_delay)
    .map((flight) => ({ ...flight, name: `${flight.carrier} ${flight.flight}` }))
    .sort((a, b) => b.waited - a.waited || (a.name < b.name ? -1 : 1));
  assert.ok(late.length > 1);
  const two = (number) => String(number).padStart(2, "0");
  return late.map(({ hour, minute, name, origin, dest, waited }) => {
    const hours = waited < 60 ? "" : `${Math.floor(waited / 60)} h `;
    return [`${two(hour)}:${two(minute)}`, name, origin, dest, `${hours}${two(waited % 60)} min`, ""];
  });
}

test("the board of delayed flights", { skip }, async (t) => {
  const { page, port, uncaught } = await startBrowser(t, serveFile);
  const config = readFileSync(join(BOARD, "board.toml"), "utf8").replace("localhost:8000", `127.0.0.1:${port}`);
  const broker = await Broker.start(t, config);

  function replay(from, until) {
    const options = ["--broker", broker.url, "--from", from, "--until", until, "--speed", "1000"];
    return promisify(execFile)(process.execPath, [join(BOARD, "replay.mjs"), ...options]);
  }

  async function expectRows(expected) {
    const read = (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent));
    const matches = `JSON.stringify((${read})([...flights.rows])) === ${JSON.stringify(JSON.stringify(expected))}`;
    // After a timeout, the assertion shows the difference.
    await page.waitForFunction(matches).catch(async () => {
      assert.deepEqual(await page.$$eval("#flights tr", read), expected);
    });
  }

  await page.goto(`http://localhost:${port}/?broker=${broker.url}`);
  await page.getByText("check its origins").waitFor();
  await page.setViewportSize({ width: 860, height: 620 });
  await page.goto(`http://127.0.0.1:${port}/?broker=${broker.url}`);
  await page.getByText("No flight is this late.").waitFor();

  await t.test("follows the replay", async () => {
    await replay("2013-01-30T16:00", "2013-01-30T20:30");
    await expectRows(recompute("2013-01-30T20:30", 60));
    await page.locator("#clock", { hasText: "20:30" }).waitFor();
    if (process.env.BOARD_SCREENSHOT) await page.screenshot({ path: process.env.BOARD_SCREENSHOT });
  });

  await t.test("shows the current state of another query", async () => {
    await page.selectOption("[name=origin]", "EWR");
    await page.selectOption("[name=least]", "15");
    await expectRows(recompute("2013-01-30T20:30", 15, "EWR"));
  });

  await t.test("reports an outage, and then drops the rows that the new table lacks", async () => {
    await broker.kill();
    await page.getByText("Waiting for the broker").waitFor();
    await broker.restart();
    await page.getByText("No flight is this late.").waitFor();
    await replay("2013-01-13T18:00", "2013-01-13T19:00");
    await expectRows(recompute("2013-01-13T19:00", 15, "EWR"));
  });

  await t.test("shows markup as text", async () => {
    const markup = "<img src=x onerror=throw(1)>";
    const flight = { kind: "status", state: "waiting", flight: markup, origin: "EWR", dest: markup, delay: 600 };
    await broker.connect().publish(flight);
    await expectRows([["", markup, "EWR", markup, "10 h 00 min", ""], ...recompute("2013-01-13T19:00", 15, "EWR")]);
    assert.deepEqual([await page.locator("img").count(), uncaught], [0, []]);
  });
});
