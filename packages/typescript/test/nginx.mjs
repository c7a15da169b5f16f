// nginx with its default limits, in front of a broker.

import { spawn, spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { scratch } from "./support.mjs";

const directories = [...process.env.PATH.split(delimiter), "/usr/sbin"];
// The option -e needs version 1.19.5.
const isFit = (file) => spawnSync(file, ["-e", "stderr", "-v"]).status === 0;
const program = directories.map((directory) => join(directory, "nginx")).find(isFit);
export const skipNginx = !program && !process.env.ENROUTE_REQUIRE_TOOLS && "no nginx 1.19.5 or later is installed";

/** Starts a proxy that stops with the test, and returns its URL. `locations` maps each path to a server. */
export async function startNginx(t, locations) {
  const directory = scratch();
  const [file, pidFile] = [join(directory, "nginx.conf"), join(directory, "nginx.pid")];
  const settings = [
    ...["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${directory}/${name};`),
    "access_log off; proxy_http_version 1.1; proxy_set_header Host $http_host;",
    "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;",
  ].join("\n");
  const routes = Object.entries(locations).map(([path, url]) => `location ${path} { proxy_pass ${url}/; }`);
  for (let attempt = 0; attempt < 5; attempt += 1) {
    const address = `127.0.0.1:${20_000 + Math.floor(Math.random() * 12_000)}`;
    const server = `server { listen ${address}; ${routes.join("\n")} }`;
    writeFileSync(file, `daemon off; master_process off; pid ${pidFile}; events {} http { ${settings} ${server} }`);
    const nginx = spawn(program, ["-e", "stderr", "-c", file, "-g", "error_log stderr notice;"]);
    t.after(() => nginx.kill());
    // nginx logs its version once it has bound its address.
    const isListening = new Promise((resolve) => {
      nginx.stderr.on("data", (text) => text.includes("nginx/") && resolve(true));
      nginx.on("exit", () => resolve(false));
    });
    if (await isListening) return `http://${address}`;
  }
  throw new Error("nginx did not start");
}
