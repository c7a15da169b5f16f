"""Runs the recipes of docs/guides/logs.md."""

import json
import subprocess

from support import program, recipe, require


def test_syslog_ng_delivers_all_valid_lines_once(broker, spawn, tmp_path):
    version = subprocess.run([program("syslog-ng"), "--version"], capture_output=True, text=True, check=False).stdout
    require("http" in version.replace(",", " ").split(), "syslog-ng's module http")
    lines = [json.dumps({"n": n, "city": "Zürich"}, ensure_ascii=False) for n in range(1000)]
    lines[150] = '{"n":150,"n":151}'
    (tmp_path / "app.jsonl").write_text("\n".join(lines) + "\n", "utf-8")
    config = recipe("logs.md", "batch-lines").replace("127.0.0.1:7480", broker.http).replace("/var/log", str(tmp_path))
    (tmp_path / "cfgfile").write_text("@version: 3.38\n" + config)
    broker.start()
    reader = broker.subscribe("city = 'Zürich'")
    files = [f"--{name}={tmp_path / name}" for name in ["cfgfile", "persist-file", "pidfile", "control"]]
    shipper = spawn(program("syslog-ng"), "--foreground", "--no-caps", "--stderr", *files)
    reader.expect('"n":999')
    shipper.terminate()
    shipper.finish()
    assert [event["n"] for event in reader.objects()] == [n for n in range(1000) if n != 150]
    assert (broker.metric("published_total"), broker.metric("http_refused_records_total")) == (999, 1)
    assert "two fields are named" in broker.process.expect("skipped an invalid record")


def test_each_kind_of_loss_is_one_warning(broker, spawn, tmp_path):
    broker.start("--mqtt", "127.0.0.1:0")
    port = broker.process.expect("gateway mqtt://").strip().rpartition(":")[2]
    for query in ["", "?invalid=skip"] * 3:
        spawn(program("curl"), f"http://{broker.http}/v1/events{query}", "-d", '{"a\\nb":NaN}\nbad\n' * 10).finish()
    assert broker.metric("http_refused_records_total") == 33
    (tmp_path / "large").write_bytes(bytes(2 << 20))
    spawn(program("mosquitto_pub"), "-h", "127.0.0.1", "-p", port, "-q", "1", "-t", "a", "-f", "large")
    broker.process.expect("refused an MQTT message")
    for words in ["refused an HTTP request", "skipped an invalid record", "refused an MQTT message"]:
        (line,) = (it for it in broker.process.lines if words in it)
        assert "WARN" in line
