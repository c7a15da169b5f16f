"""Uses `netsim up`, `netsim do` and `netsim real` with real brokers. netsim/real/check runs this."""

import json
import os
import pty
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
import urllib.error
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
        options.setdefault("stdin", subprocess.DEVNULL)
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)
        self.addCleanup(process.communicate)
        self.addCleanup(process.terminate)
        assert process.stdout and process.stderr
        return process, json.loads(process.stdout.readline() or self.fail(process.stderr.read()))

    def write(self, text: str, name: str = "scenario.toml") -> str:
        (self.folder / name).write_text(text, encoding="utf-8")
        return str(self.folder / name)

    def enroute(self, *words: str, code: int = 0) -> str:
        done = subprocess.run([BROKER[1], *words], capture_output=True, text=True, timeout=DEADLINE, cwd=self.folder)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stderr if code else done.stdout.strip()

    def witness(self) -> tuple[int, int]:
        """Returns a pipe. Every descendant inherits its writing end, so it ends with the last of them."""
        reader, writer = os.pipe()
        self.addCleanup(os.close, reader)
        return reader, writer

    def test_the_partition_test_of_the_guide_passes(self) -> None:
        for name in ["partition.sh", "sensor.py", "sites.toml", "access.sh", "secured.toml", "fixture.py"]:
            self.assertIn((EXAMPLE / name).read_text(), (ROOT / "docs/guides/local-network.md").read_text())
        if not shutil.which("mosquitto_sub") and "ENROUTE_REQUIRE_TOOLS" not in os.environ:
            self.skipTest("mosquitto_sub is not installed")
        done = self.netsim("up", *BROKER, "ring", "berlin", "paris", "tokyo", "--", str(EXAMPLE / "partition.sh"))
        self.assertEqual(done.stdout, "No reading was lost.\n")

    def test_the_access_test_of_the_guide_passes_only_with_its_rules(self) -> None:
        words = ["up", *BROKER, "ring", "berlin", "paris", "tokyo", "--leaves=1", "--config"]
        done = self.netsim(*words, str(EXAMPLE / "secured.toml"), "--", str(EXAMPLE / "access.sh"))
        self.assertEqual(done.stdout.count("ann 200, bob 403"), 4)
        self.assertIn(done.stdout, (ROOT / "docs/guides/local-network.md").read_text())
        users = (EXAMPLE / "secured.toml").read_text().split("[[access.rule]]")[0]
        self.netsim(*words, self.write(users), "--", str(EXAMPLE / "access.sh"), code=1)

    def test_a_closed_network_admits_only_invited_clients_and_can_be_opened(self) -> None:
        network_id = self.enroute("network", "init").split()[1]
        self.enroute("invite", "--data-dir=meter", "--role=client", "--team=ops", "--output=meter/identity.invitation")
        self.write('\ufeff[[access.rule]]\r\nname = "ops"\r\nwho = ["team:ops"]\r\nadmin = true\r\n', "rules")
        closed = f'network = "{network_id}"\nrequire_client_invitation = true\naccess_file = "rules"\n'
        words = ["line", "a", "b", "--leaves=1", f"--keep={self.folder}/kept"]
        process, network = self.up(*words, "--config", self.write(closed + 'archive = true\nclient_ids = "site"'))
        for step in ["partition a", "crash b", "restart b", "heal-all"]:
            self.do(step)
        for broker in network["brokers"].values():
            self.enroute("durable", "list", "--broker", broker["broker"], "--identity=meter")
            self.assertIn("invitation", self.enroute("durable", "list", "--broker", broker["broker"], code=1))
        process.terminate()
        process.wait(DEADLINE)
        self.write("archive = true", "kept/a/enroute.toml")
        done = self.netsim("up", *BROKER, *words, "--", BROKER[1], "durable", "list")
        self.assertIn("enroute.toml.saved-1", done.stderr)
        self.assertEqual(len(list(self.folder.glob("kept/*/*.saved-*"))), 1)

    def test_a_file_for_one_broker_overrides_that_for_all(self) -> None:
        common = self.write("[gateway]\nanonymous = true\n" + (EXAMPLE / "secured.toml").read_text().split("[[acc")[0])
        own = self.write("gateway.anonymous = false", "b=own.toml")
        _, network = self.up("line", "a", "b", "--config", f"b={own}", "--config", common)
        self.assertEqual(neighbours(network["brokers"]["a"]), ["b"])
        with self.assertRaises(urllib.error.HTTPError) as refusal:
            status(network["brokers"]["b"])
        with refusal.exception as response:
            self.assertEqual(response.code, 401)

    @unittest.skipUnless(sys.platform == "linux", "a mesh needs /proc")
    def test_faults_apply_to_the_links_of_a_mesh(self) -> None:
        _, network = self.up("line", "a", "b", "c", "--config", self.write("mesh = true"))
        a = network["brokers"]["a"]
        self.do("crash b")
        self.assertEqual(neighbours(a), ["c"])
        self.do("partition a")
        self.assertEqual(neighbours(a), [])
        self.do("restart b")
        self.do("heal-all")
        self.assertIn("b", neighbours(a))

    def test_no_setting_is_ignored_in_silence(self) -> None:
        leaf_without_rights = '[[access.rule]]\nname = "nothing"\nwho = ["*"]'
        for text, reason in [
            ('peers = []\ngateway.http = "7480"', "`gateway.http`: netsim gives"),
            ("\nretention_aeg = 1", "line 2"),
            ("retention_age = “1h”", "curly quotes"),
            ("require_client_invitation = true", "needs a closed network"),
            ('gateway.password_file = "absent"', str(self.folder / "absent")),
            ('[[table]]\nname = "t"\nscope = "TRUE"\nkey = "k"', "cannot both have it"),
            (leaf_without_rights, "'a' refuses"),
        ]:
            done = self.netsim("up", *BROKER, "line", "a", "--leaves=1", "--config", self.write(text), code=2)
            self.assertIn(reason, done.stderr)
        for argument, reason in [("b=x", "the network has 'a'"), ("a=" + self.write('client_ids = "site"'), "leaves")]:
            self.assertIn(reason, self.netsim("up", *BROKER, "line", "a", "--config", argument, code=2).stderr)
        step = "{ do = 'configure', broker = 'a', key_bytes = 1, reader_bytes = 1 }"
        scenario = self.write(f"topology = {{ names = ['a'] }}\nstep = [{step}]")
        os.environ["ENROUTE_RUN_MERGE"] = "true"
        self.addCleanup(os.environ.pop, "ENROUTE_RUN_MERGE")
        self.assertRegex(self.netsim("real", scenario, *BROKER).stderr, "(?s)key_bytes.*reader_bytes")
        warnings = self.netsim("up", scenario, *BROKER, "--", "true").stderr
        self.assertRegex(warnings, "(?s)key_bytes.*reader_bytes.*ENROUTE_RUN_MERGE")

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
        reader, writer = self.witness()
        process, _ = self.up("line", "2", pass_fds=[writer])
        os.close(writer)
        self.do("freeze b00")
        process.kill()
        self.assertTrue(select.select([reader], [], [], DEADLINE)[0])
        self.assertIn("no network is running", self.do("status", code=2))
        self.assertEqual(list(self.folder.glob("*/*")), [])

    @unittest.skipUnless(sys.platform == "linux", "only there are children in other groups found")
    def test_the_command_and_its_children_end_with_the_network(self) -> None:
        # One child ignores SIGTERM, and `timeout` creates a process group.
        children = '(trap "" TERM; exec tail -f /dev/null) & timeout 600 tail -f /dev/null & cat "$NETSIM_NETWORK"'
        terminal = pty.openpty()
        for descriptor in terminal:
            self.addCleanup(os.close, descriptor)
        for stdin in [subprocess.DEVNULL, terminal[1]]:
            for is_killed in [False, True]:
                reader, writer = self.witness()
                words = ["line", "1", "--", "sh", "-c", children + "; wait" * is_killed]
                process, _ = self.up(*words, stdin=stdin, pass_fds=[writer], start_new_session=True)
                os.close(writer)
                if is_killed:
                    os.killpg(process.pid, signal.SIGKILL)
                self.assertEqual(process.wait(DEADLINE), -signal.SIGKILL if is_killed else 0)
                self.assertTrue(select.select([reader], [], [], DEADLINE)[0])

    def test_the_fixture_of_the_guide_ends_with_a_killed_runner(self) -> None:
        start = f"with fixture.network('line', '1', *{BROKER}) as net: print(json.dumps(net), flush=True); input()"
        command = [sys.executable, "-B", "-c", f"import fixture, json\n{start}"]
        variables = {**os.environ, "PATH": os.path.dirname(NETSIM) + os.pathsep + os.environ["PATH"]}
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, cwd=EXAMPLE, env=variables) as runner:
            assert runner.stdout
            broker = json.loads(runner.stdout.readline())["brokers"]["b00"]
            self.assertTrue(listens(broker))
            runner.kill()
            # netsim shares the runner's standard error, so this waits for it.
            runner.communicate(timeout=DEADLINE)
        self.assertFalse(listens(broker))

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

    def shell(self, script: str) -> str:
        """Runs commands as a reader of the manual would, with the files of the repository's netsim at hand."""
        if not (self.folder / "netsim").exists():
            (self.folder / "netsim").symlink_to(ROOT / "netsim")
        path = os.pathsep.join([os.path.dirname(NETSIM), os.path.dirname(BROKER[1]), os.environ["PATH"]])
        command = ["env", f"PATH={path}", "sh", "-ec", script]
        done = subprocess.run(command, capture_output=True, text=True, timeout=5 * DEADLINE, cwd=self.folder)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def import_fleet(self) -> str:
        """Imports two hubs and two vans, which publish for twelve seconds and are offline twice."""
        rows = "".join(f"van-{1 + row % 2},{row * 7919 % 1000},{row * 104729 % 10000}\n" for row in range(120))
        self.write("van,fuel,rpm\n" + rows, "readings.csv")
        self.shell(
            """
            enroute fleet init --region eu=eu.example.org:7440 --region us=us.example.org:7440
            enroute fleet add van-1 --region eu
            enroute fleet add van-2 --region us --disk 16MiB
            netsim import . --events readings.csv --by van --interval 200ms --offline 1s/6s > fleet.toml
            """
        )
        return str(self.folder / "fleet.toml")

    def test_the_guide_simulates_a_fleet_from_its_directory(self) -> None:
        guide = (ROOT / "docs/guides/simulate.md").read_text(encoding="utf-8")
        section = guide.split("## Simulate your fleet")[1].split("\n## ")[0]
        output = " ".join(self.shell("".join(re.findall("```sh\n(.*?)```", section, re.S))).split())
        [shown] = re.findall("```text\n(.*?)```", section, re.S)
        self.assertRegex(output, ".*".join(re.escape(" ".join(part.split())) for part in shown.split("…")))
        scenario = (self.folder / "ships.toml").read_text(encoding="utf-8")
        self.assertLess(len(scenario.splitlines()), 60)
        self.assertNotRegex(scenario, "eyJ|12D3Koo|sha256|example.org")

    def test_real_brokers_confirm_the_figures_of_an_imported_fleet(self) -> None:
        scenario = self.import_fleet()
        simulated = json.loads(self.netsim("run", scenario, "--json").stdout)
        real = json.loads(self.netsim("real", scenario, "--json", *BROKER).stdout)
        self.assertEqual((real["total"]["expected"], real["total"]["received"]), (120, 120))
        self.assertEqual([log["broker"] for log in real["logs"]], ["hub-1", "hub-2", "van-1", "van-2"])
        # A busy machine changes how many events share a write, so this catches only an error of the model's kind.
        for predicted, measured in zip(simulated["logs"], real["logs"], strict=True):
            self.assertAlmostEqual(predicted["growth_bytes"] / measured["growth_bytes"], 1, delta=0.4, msg=measured)

    def test_up_gives_a_program_the_rights_archive_and_subscription_of_a_fleet(self) -> None:
        _, network = self.up(self.import_fleet(), "--keep", str(self.folder / "kept"))
        van = ["--broker", network["brokers"]["van-2"]["broker"]]
        message = self.write("1\n", "message.txt")
        for topic in ["van-1/forged", "van-2/reading"]:
            self.enroute("pub", *van, "--durable", "--topic", topic, message)
        hub = ["--broker", network["brokers"]["hub-1"]["broker"]]
        consumer = ["--durable", "backend", "--shared"]
        self.assertIn("van-2/reading", self.enroute("sub", *hub, *consumer, "--count", "1"))
        self.assertIn("archive = true", (self.folder / "kept/hub-2/enroute.toml").read_text(encoding="utf-8"))
        self.assertIn('size = "10485760"', (self.folder / "kept/van-2/enroute.toml").read_text(encoding="utf-8"))

    def test_real_judges_a_sole_consumer_and_the_rights_of_a_site(self) -> None:
        scenario = """
            topology = { names = ["hub"] }
            leaf = [{ name = "site", uplinks = ["hub"] }]
            bound = [{ broker = "site", publish = "a = 1", subscribe = "a = 1" }]
            client = [
                { name = "p", broker = "site" },
                { name = "d", broker = "hub" },
                { name = "s", broker = "hub", subscribe = "a > 0" },
            ]
            step = [
                { do = "subscribe-durably", client = "d", name = "all", filter = "a > 0" },
                { do = "settle" },
                { do = "publish", client = "p", event = '{"a": 2}', count = 3, mode = "durable" },
                { do = "publish", client = "p", event = '{"a": 1}', count = 5, mode = "durable" },
                { do = "settle" },
                { do = "acknowledge", client = "d", name = "all", but = 2 },
                { do = "settle" },
                { do = "set-archive", broker = "hub", enabled = true },
                { do = "settle" },
                { do = "disconnect", client = "d" },
                { do = "publish", client = "p", event = '{"a": 1}', count = 4, mode = "durable" },
                { do = "settle" },
                { do = "connect", client = "d" },
                { do = "settle" },
                { do = "expect", client = "d", received = 9 },
                { do = "expect", client = "s", received = 9 },
                { do = "unsubscribe-all" },
            ]"""
        for command in [["run"], ["real", *BROKER]]:
            self.assertIn("Verdict: no violation", self.netsim(*command, self.write(scenario)).stdout)


if __name__ == "__main__":
    unittest.main()
