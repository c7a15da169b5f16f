"""Starts a broker, a worker and the web application, and publishes January's flights. Ctrl-C stops them all.

It needs both Enroute wheels and PyJWT, and npm for the first start.
"""

import argparse
import gzip
import json
import os
import secrets
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from backend import FLIGHTS, Application, Handler, Server

import enroute_pubsub as enroute

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]


@contextmanager
def running(*command: str | Path) -> Iterator[subprocess.Popen[str]]:
    # In a session of its own, the process does not get Ctrl-C before the clients that depend on it have stopped.
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def address(broker: subprocess.Popen[str], kind: str) -> str:
    for line in broker.stdout or []:
        if line.startswith(kind):
            return line.split()[1]
    sys.exit("the broker has not started")


def static_files() -> dict[str, Path]:
    package = ROOT / "target/typescript/dist"
    if not (package / "index.js").exists():
        subprocess.run([ROOT / "packages/typescript/build"], check=True)
    modules = {f"/enroute/{file.relative_to(package)}": file for file in package.rglob("*.js")}
    return {"/": HERE / "index.html", "/page.js": HERE / "page.js", **modules}


def flights() -> Iterator[dict[str, object]]:
    while True:
        with gzip.open(ROOT / "examples/data/nyc-2013-01.jsonl.gz") as lines:
            yield from filter(FLIGHTS.matches, map(json.loads, lines))


def main(stack: ExitStack) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8000, help="the port of the page")
    parser.add_argument("--rate", type=float, default=20, help="flights per second, or 0 for none")
    parser.add_argument("--token-seconds", type=int, default=300, help="the lifetime of a token")
    parser.add_argument("--data-dir", type=Path, help="keeps the alerts in this directory between runs")
    options = parser.parse_args()

    server = stack.enter_context(Server(("127.0.0.1", options.port), Handler))
    server.files = static_files()
    scratch, secret = Path(stack.enter_context(TemporaryDirectory())), secrets.token_hex(32)
    (scratch / "secret").write_text(secret)
    (scratch / "broker.toml").write_text((HERE / "broker.toml").read_text().replace(":8000", f":{server.server_port}"))
    flags = "--log", "warn", "--config", scratch / "broker.toml", "--data-dir", options.data_dir or scratch / "data"
    broker = stack.enter_context(running("enroute", "run", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", *flags))
    os.environ["ENROUTE_BROKER"] = address(broker, "listening")

    client = stack.enter_context(enroute.connect())
    alerts = client.filter_set("alerts")
    alerts.create(within=FLIGHTS)
    worker = stack.enter_context(running(sys.executable, HERE / "worker.py"))
    server.application = Application(alerts, address(broker, "gateway"), secret, options.token_seconds)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    print(f"broker {os.environ['ENROUTE_BROKER']}\nworker {worker.pid}")
    print(f"open http://127.0.0.1:{server.server_port}", flush=True)
    source = flights()
    while broker.poll() is None and worker.poll() is None:
        if options.rate:
            client.publish(next(source), durable=True)
        time.sleep(1 / (options.rate or 1))
    sys.exit("the broker or the worker has ended")


if __name__ == "__main__":
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    with suppress(KeyboardInterrupt), ExitStack() as resources:
        main(resources)
