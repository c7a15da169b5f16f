"""Runs OpenTelemetry's exporters with only their endpoint set. OTLP_RECORDS sets the number of records."""

import os
import shutil
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from google.rpc.status_pb2 import Status
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest, ExportLogsServiceResponse
from support import DEADLINE, Broker, Process, program, recipe

HERE = Path(__file__).parent
COUNT = int(os.environ.get("OTLP_RECORDS", "20"))


def stored(broker: Broker, text: str) -> list[dict[str, Any]]:
    reader = broker.run("sub", "--since", "start", "--exit-when-caught-up", text)
    reader.finish()
    return reader.objects()


@pytest.mark.parametrize("exporter", ["python-proto", "python-json", "javascript"])
def test_an_exporter_stores_each_record_once(
    broker: Broker, spawn: Callable[..., Process], tmp_path: Path, exporter: str
) -> None:
    command = [sys.executable, HERE / "export_logs.py", exporter.removeprefix("python-")]
    if exporter == "javascript":
        program("npm")
        (tmp_path / "node_modules").symlink_to(os.environ["NODE_MODULES"])
        command = [program("node"), shutil.copy(HERE / "export_logs.mjs", tmp_path)]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OTEL_")}
    environment["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://{broker.http}"
    broker.start()
    assert spawn(*command, str(COUNT), env=environment).finish() == ""
    broker.process.crash()
    broker.start()
    typed = "severity_number = 17 AND severity_text = 'ERROR' AND ratio = 0.5 AND paid = FALSE AND 'b' IN tags"
    typed += " AND scope.name = 'payments' AND scope.version = '1.0' AND time > TIMESTAMP '2020-01-01T00:00:00Z'"
    assert [event["body"] for event in stored(broker, typed)] == [f"payment {n} in Zürich" for n in range(COUNT)]
    selected = stored(broker, recipe("logs.md", "http.status_code >="))
    assert [event["n"] for event in selected] == [n for n in range(COUNT // 2, COUNT) if n % 3]


def test_the_messages_agree_with_the_generated_ones(broker: Broker) -> None:
    def post(body: bytes) -> bytes:
        request = urllib.request.Request(
            f"http://{broker.http}/v1/logs", body, {"Content-Type": "application/x-protobuf"}
        )
        with urllib.request.urlopen(request, timeout=DEADLINE) as response:
            return response.read()

    body = {"kvlist_value": {"values": [{"key": "raw", "value": {"bytes_value": b"abc"}}]}}
    plain = {"event_name": "paid", "dropped_attributes_count": 2}
    record = {"time_unix_nano": 10**9, "trace_id": b"\1" * 16, "span_id": b"\2" * 8, "flags": 1, "body": body} | plain
    scope = {"attributes": [{"key": "n", "value": {"int_value": -1}}]}
    logs = {"scope": scope, "log_records": [{"body": {"string_value": "x" * (1 << 20)}}, record]}
    request = ExportLogsServiceRequest(resource_logs=[{"scope_logs": [logs]}]).SerializeToString()
    broker.start()
    partial = ExportLogsServiceResponse.FromString(post(request)).partial_success
    assert partial.rejected_log_records == 1 and "record 1" in partial.error_message
    with pytest.raises(urllib.error.HTTPError, match="400") as refused:
        post(request[:-1])
    assert "not valid OTLP" in Status.FromString(refused.value.read()).message
    trace = {"trace_id": "01" * 16, "span_id": "02" * 8, "trace_flags": 1}
    assert stored(broker, "TRUE") == [{"time": "1970-01-01T00:00:01Z", "body.raw": "YWJj", "n": -1} | trace | plain]
