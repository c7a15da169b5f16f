// Uses the packed package as a user would: in a new project outside the checkout, without Rust on the PATH.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Broker, REPOSITORY, scratch } from "./support.mjs";

const PACKAGE = fileURLToPath(new URL("..", import.meta.url));
const project = scratch();
const installed = join(project, "node_modules/enroute-pubsub");
const withoutCargo = process.env.PATH.split(delimiter).filter((directory) => !existsSync(join(directory, "cargo")));

async function run(program, args, options = {}) {
  const command = promisify(execFile)(program, args, { cwd: project, ...options });
  return (await command.catch((error) => assert.fail(error.message + error.stdout))).stdout;
}

const node = (...args) => run(process.execPath, args, { env: { PATH: withoutCargo.join(delimiter) } });

before(async () => {
  await run("npm", ["pack", "--ignore-scripts", "--pack-destination", project], { cwd: PACKAGE });
  const [tarball] = readdirSync(project);
  writeFileSync(join(project, "package.json"), '{"type":"module"}');
  await run("npm", ["install", "--offline", "--no-audit", "--no-fund", `./${tarball}`]);
});

test("the package has the workspace's version and no dependencies", () => {
  const { version } = JSON.parse(readFileSync(join(installed, "package.json")));
  assert.equal(version, /^version = "(.*)"/m.exec(readFileSync(join(REPOSITORY, "Cargo.toml"), "utf8"))[1]);
  assert.deepEqual(
    readdirSync(join(project, "node_modules")).filter((name) => name[0] !== "."),
    ["enroute-pubsub"],
  );
});

test("the example publishes January and consumes it durably", async (t) => {
  const { url } = await Broker.start(t);
  const data = join(REPOSITORY, "examples/data/nyc-2013-01.jsonl.gz");
  assert.deepEqual((await node(join(installed, "examples/flights.mjs"), data, url)).trim().split("\n"), [
    "published 29230",
    "consumed 27004 flights and 2226 weather reports",
    "1852 flights left at least an hour late",
    "backlog 0",
  ]);
});

test("the manual's examples compile, and print what their comments say", async (t) => {
  const { url } = await Broker.start(t);
  const manual = readFileSync(join(REPOSITORY, "docs/clients/typescript.md"), "utf8");
  const code = [...manual.matchAll(/^```ts\n(.*?)^```/gms)].map((match) => match[1]).join("\n");
  writeFileSync(join(project, "manual.ts"), code.replaceAll("http://localhost:7480", url));
  const options = ["--strict", "--module", "nodenext", "--target", "es2022", "--skipDefaultLibCheck"];
  await node(join(PACKAGE, "node_modules/.bin/tsc"), ...options, "manual.ts");
  const expected = [...code.matchAll(/\/\/ prints: (.*)/g)].map((match) => match[1]);
  assert.ok(expected.length > 0);
  assert.deepEqual((await node("manual.js")).trim().split("\n"), expected);
});
