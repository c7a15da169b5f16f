"""Uses `netsim up`, `netsim do` and `netsim real` with real brokers. netsim/real/check runs this."""

import json
import os
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import unittest
import urllib.request
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
EXAMPLE = ROOT / "examples/local-network"
NETSIM = os.path.abspath(os.environ["NETSIM"])
BROKER = ["--enroute", os.path.abspath(os.environ["ENROUTE"])]
DEADLINE = 120


def status(broker: Any) -> Any:
    with urllib.request.urlopen(broker["http"] + "/status", timeout=DEADLINE) as response:
        return json.load(response)


def neighbours(broker: Any) -> list[str]:
    return sorted(link["software"].split(" on ", 1)[1] for link in status(broker)["link_queues"])


def listens(broker: Any) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", broker["mqtt_port"])) == 0


class Programs(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)
        os.environ.update(TMPDIR=str(self.folder), NETSIM_NETWORK="", no_proxy="127.0.0.1")

    def netsim(self, *words: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = subprocess.run([NETSIM, *words], capture_output=True, text=True, timeout=DEADLINE)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done

    def do(self, line: str, code: int = 0) -> str:
        done = self.netsim("do", *line.split(), code=code)
        return done.stderr if code else done.stdout

    def up(self, *words: str, broker: str = BROKER[1], **options: Any) -> tuple[subprocess.Popen[bytes], Any]:
        """Starts a network, and returns it with the first line of its output."""
        command = [NETSIM, "up", "--json", "--enroute", broker, *words]
        quiet = subprocess.DEVNULL
        process = subprocess.Popen(command, stdin=quiet, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)
        self.addCleanup(process.communicate)
        self.addCleanup(process.terminate)
        assert process.stdout and process.stderr
        return process, json.loads(process.stdout.readline() or self.fail(process.stderr.read()))

    def write(self, text: str) -> str:
        (self.folder / "scenario.toml").write_text(text)
        return str(self.folder / "scenario.toml")

    def test_the_partition_test_of_the_guide_passes(self) -> None:
        for name in ["partition.sh", "sensor.py", "sites.toml"]:
            self.assertIn((EXAMPLE / name).read_text(), (ROOT / "docs/guides/local-network.md").read_text())
        if not shutil.which("mosquitto_sub") and "ENROUTE_REQUIRE_TOOLS" not in os.environ:
            self.skipTest("mosquitto_sub is not installed")
        done = self.netsim("up", *BROKER, "ring", "berlin", "paris", "tokyo", "--", str(EXAMPLE / "partition.sh"))
        self.assertEqual(done.stdout, "No reading was lost.\n")

    def test_a_file_gives_regions_and_a_leaf_that_fails_over(self) -> None:
        _, network = self.up(str(EXAMPLE / "sites.toml"))
        ship, tokyo = network["brokers"]["ship"], network["brokers"]["tokyo"]
        self.assertEqual(neighbours(tokyo), ["berlin", "paris", "ship"])
        self.assertIn('"asia"', json.dumps(status(tokyo)))
        self.assertGreaterEqual(network["links"][3]["delay_us"], 300_000)
        self.assertEqual([link["mode"] for link in status(ship)["link_compression"].values()], ["on"])
        self.do("cut ship tokyo")
        self.assertEqual(neighbours(ship), ["berlin"])

    def test_a_step_has_taken_effect_when_it_returns(self) -> None:
        scenario = "topology = { shape = 'ring', names = ['a', 'b', 'c'] }\ntimes = { keep_alive_ms = 400 }\nstep = []"
        _, network = self.up(self.write(scenario))
        a, b = network["brokers"]["a"], network["brokers"]["b"]
        for fault, repair in [("cut a b", "heal b a"), ("crash b", "restart b"), ("stop b", "restart-all")]:
            self.do(fault)
            self.assertEqual((neighbours(a), listens(b)), (["c"], fault == "cut a b"))
            self.do(repair)
            self.assertEqual(neighbours(b), ["a", "c"])
        self.do("cut b a --one-way")
        self.do("slow a b --one-way --delay-ms 5 --bandwidth 1Mbit/s")
        before = json.loads(self.do("status --json"))["links"][0]
        self.do("settle")
        after = json.loads(self.do("status --json"))["links"][0]
        self.assertEqual((after["state"], neighbours(a)), (["slow", "stalled"], ["c"]))
        self.assertGreater(after["wire_bytes"][0], before["wire_bytes"][0])
        self.assertEqual(after["wire_bytes"][1], before["wire_bytes"][1])
        self.do("heal-all")
        self.assertEqual(neighbours(a), ["b", "c"])
        self.assertIn("not converged", self.do("settle --within-ms 0", code=1))

    def test_two_networks_are_told_apart(self) -> None:
        process, first = self.up("line", "2")
        _, second = self.up("line", "2")
        self.assertIn("line, line-2", self.do("crash b00", code=2))
        self.assertIn("already running", self.netsim("up", *BROKER, "line", "1", "--name=line", code=2).stderr)
        self.do("crash b00 --network line-2")
        self.assertEqual([listens(it["brokers"]["b00"]) for it in [first, second]], [True, False])
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.wait(DEADLINE), 0)
        self.assertIn("has ended", self.do(f"heal-all --network {first['file']}", code=2))
        self.assertIn("'b00', 'b01'", self.do("crash b02", code=2))

    def test_any_name_works_and_the_users_settings_do_not_apply(self) -> None:
        names = ["New York", "new-york", "..", "東京", "a/b, c"]
        _, network = self.up("star", *names, env={**os.environ, "ENROUTE_RUN_NAME": "mine"})
        prefixes = [network["brokers"][name]["prefix"].removeprefix("NETSIM_") for name in names]
        self.assertEqual(prefixes, ["NEW_YORK", "NEW_YORK_2", "BROKER", "BROKER_2", "A_B_C"])
        self.netsim("do", "partition", "a/b, c", "東京,NEW_YORK_2")
        self.assertEqual(neighbours(network["brokers"]["New York"]), [".."])

    def test_the_exit_code_is_that_of_the_command(self) -> None:
        for code, command in [(7, ["sh", "-c", "exit 7"]), (137, ["sh", "-c", "kill -9 $$"]), (127, ["./absent"])]:
            self.netsim("up", *BROKER, "line", "1", "--", *command, code=code)
        for number in [signal.SIGINT, signal.SIGTERM]:
            process, _ = self.up("line", "1", "--", "sh", "-c", 'exec tail -f "$NETSIM_NETWORK"')
            process.send_signal(number)
            self.assertEqual(process.wait(DEADLINE), 128 + number)
        self.assertEqual(list(self.folder.glob("*/*")), [])

    def test_a_step_has_an_effect_or_is_refused(self) -> None:
        _, network = self.up("line", "a", "b")
        self.do("slow a b --control-us 1000")
        self.assertEqual(json.loads(self.do("status --json"))["links"][0]["state"], ["slow", "slow"])
        [before] = status(network["brokers"]["b"])["link_queues"]
        self.do("restart a")
        self.assertNotEqual(status(network["brokers"]["b"])["link_queues"][0]["link"], before["link"])
        self.do("freeze a")
        self.assertIn("is frozen", self.do("restart a", code=2))
        self.do("crash a")
        self.assertIn("is down", self.do("freeze a", code=2))

    def test_a_broker_that_dies_is_a_failure(self) -> None:
        wrapper = self.folder / "broker"
        wrapper.write_text(f'#!/bin/sh\necho $$ >"$0.pid"\necho last words >&2\nexec "{BROKER[1]}" "$@" 2>/dev/null\n')
        wrapper.chmod(0o755)
        process, _ = self.up("line", "1", broker=str(wrapper))
        os.kill(int(wrapper.with_suffix(".pid").read_text()), signal.SIGKILL)
        self.do("settle")
        process.terminate()
        self.assertEqual(process.wait(DEADLINE), 1)
        assert process.stderr
        self.assertIn(b"last words", process.stderr.read())

    def test_a_signal_ends_the_children_of_the_command(self) -> None:
        # The tests themselves may run under nohup.
        self.addCleanup(signal.signal, signal.SIGHUP, signal.signal(signal.SIGHUP, signal.SIG_DFL))
        script = 'trap "wait; exit 3" TERM; tail -f "$NETSIM_NETWORK" & wait'
        for number in [signal.SIGTERM, signal.SIGHUP]:
            process, _ = self.up("line", "1", "--", "sh", "-c", script)
            process.send_signal(number)
            self.assertEqual(process.wait(DEADLINE), 3)
            self.assertEqual(list(self.folder.glob("*/*")), [])

    def test_no_process_survives_sigkill(self) -> None:
        # Every descendant inherits the pipe, so it ends with the last of them.
        reader, writer = os.pipe()
        self.addCleanup(os.close, reader)
        process, _ = self.up("line", "2", pass_fds=[writer])
        os.close(writer)
        self.do("freeze b00")
        process.kill()
        self.assertTrue(select.select([reader], [], [], DEADLINE)[0])
        self.assertIn("no network is running", self.do("status", code=2))
        self.assertEqual(list(self.folder.glob("*/*")), [])

    def test_real_measures_the_backlog_of_a_metered_leaf(self) -> None:
        event = json.dumps({"a": 1, "text": "reading " * 100})
        scenario = f"""
            topology = {{ names = ["hub"] }}
            leaf = [{{ name = "site", uplinks = ["hub"] }}]
            links = {{ delay_us = [5000, 5000], bandwidth = 1e6, jitter_us = 1, compression = "MODE" }}
            client = [{{ name = "p", broker = "site" }}, {{ name = "s", broker = "hub", subscribe.s = "a = 1" }}]
            step = [
                {{ do = "configure", broker = "site", metered = true }},
                {{ do = "settle" }},
                {{ do = "cut", link = ["site", "hub"] }},
                {{ do = "publish", client = "p", event = '{event}', count = 100, mode = "durable" }},
                {{ do = "settle" }},
                {{ do = "later", after_ms = 200, step = {{ do = "heal-all" }} }},
            ]"""
        for mode in ["auto", "off"]:
            done = self.netsim("real", self.write(scenario.replace("MODE", mode)), "--json", *BROKER)
            report = json.loads(done.stdout)
            [link], delays = report["links"], report["clients"][1]["delays"]
            self.assertIn("ignore links.jitter_us", done.stderr)
            self.assertEqual((report["total"]["received"], delays["deliveries"]), (100, 100))
            self.assertGreater(delays["p50_us"], 200_000)
            self.assertEqual((link["delay_us"], link["bandwidth"], report["steps"][-1]["what"]), (5000, 1e6, "end"))
            self.assertEqual(link["wire_bytes"][0] > 80_000, mode == "off", link)


if __name__ == "__main__":
    unittest.main()
