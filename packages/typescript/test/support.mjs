// Real brokers for the tests, and a `fetch` that simulates network faults.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { connect } from "enroute-pubsub";

export const REPOSITORY = process.env.ENROUTE_REPOSITORY ?? fileURLToPath(new URL("../../..", import.meta.url));
export const ENROUTE = process.env.ENROUTE ?? join(REPOSITORY, "target/debug/enroute");
/** A timeout that no step reaches on a loaded machine. */
export const LONG = 60_000;

export const numbers = (count) => Array.from({ length: count }, (_, index) => index + 1);

const directories = [];
process.on("exit", () => directories.forEach((directory) => rmSync(directory, { recursive: true, force: true })));

export function scratch() {
  const directory = mkdtempSync(join(tmpdir(), "enroute-typescript-"));
  directories.push(directory);
  return directory;
}

export class Broker {
  #directory = scratch();
  #clients = [];
  #process;

  /** Starts a broker that stops with the test. */
  static async start(t, config = "") {
    const broker = new Broker();
    t.after(() => broker.#stop());
    // The port is outside the ephemeral range, so that no connection takes it while the broker is down.
    for (let attempt = 1; ; attempt += 1) {
      broker.url = `http://127.0.0.1:${20_000 + Math.floor(Math.random() * 12_000)}`;
      try {
        await broker.restart(config);
        return broker;
      } catch (error) {
        if (attempt === 20 || !error.message.includes("in use")) throw error;
      }
    }
  }

  async restart(config) {
    await this.kill();
    const file = join(this.#directory, "enroute.toml");
    if (config !== undefined) writeFileSync(file, config);
    const options = ["--config", file, "--listen", "127.0.0.1:0", "--http", new URL(this.url).host];
    this.#process = spawn(ENROUTE, ["run", ...options, "--data-dir", join(this.#directory, "data")]);
    const closed = once(this.#process, "close");
    let log = "";
    this.#process.stderr.on("data", (data) => (log += data));
    for await (const line of createInterface({ input: this.#process.stdout })) {
      if (line.includes("/tcp/")) this.address = line.split(" ").at(-1);
      if (line.startsWith("gateway ")) return;
    }
    await closed;
    throw new Error(`the broker did not start: ${log}`);
  }

  reload() {
    this.#process.kill("SIGHUP");
  }

  async kill(signal = "SIGKILL") {
    if (this.#process?.exitCode !== null || this.#process.signalCode !== null) return;
    this.#process.kill(signal);
    await once(this.#process, "exit");
  }

  connect(options = {}) {
    const client = connect(this.url, { retryTimeout: LONG, timeout: LONG, ...options });
    this.#clients.push(client);
    return client;
  }

  async #stop() {
    await Promise.all(this.#clients.map((client) => client.close()));
    await this.kill();
  }
}

/** Returns the attribute `n` of the next events. */
export async function take(receiver, count) {
  const received = [];
  while (received.length < count) received.push((await receiver.next()).data.n);
  return received;
}

/** Returns a promise, and the function that resolves it. */
export function deferred() {
  const { promise, resolve } = Promise.withResolvers();
  return [promise, resolve];
}

/** A `fetch` that loses the response of the first call for which `isLost` holds, after the broker has executed it. */
export function losingOneResponse(isLost) {
  async function faulty(url, options) {
    const response = await fetch(url, options);
    if (faulty.lost > 0 || !isLost(url, options)) return response;
    await response.text();
    faulty.lost += 1;
    throw new TypeError("fetch failed", { cause: Object.assign(new Error("reset"), { code: "ECONNRESET" }) });
  }
  faulty.lost = 0;
  return faulty;
}
