// Chromium, and a web server for its pages.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { delimiter, join } from "node:path";
import { chromium } from "playwright-core";
import { LONG } from "./support.mjs";

const executablePath = ["chromium", "chromium-browser", "google-chrome"]
  .flatMap((name) => process.env.PATH.split(delimiter).map((directory) => join(directory, name)))
  // Ubuntu has scripts of these names that only ask for a snap.
  .find((file) => spawnSync(file, ["--version"]).status === 0);
export const skip = !executablePath && !process.env.ENROUTE_REQUIRE_TOOLS && "no working Chromium is installed";

/** Starts a web server and a browser that stop with the test. `uncaught` collects the page's exceptions. */
export async function startBrowser(t, serve) {
  assert.ok(executablePath, "Chromium is not on the PATH");
  const server = createServer(serve).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  const browser = await chromium.launch({ executablePath, args: ["--disable-quic"], timeout: 2 * LONG });
  t.after(() => browser.close());
  const page = await (await browser.newContext()).newPage();
  page.setDefaultTimeout(LONG);
  const uncaught = [];
  page.on("pageerror", (error) => uncaught.push(error));
  return { page, port: server.address().port, uncaught };
}
