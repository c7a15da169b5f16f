"""Sends records through OpenTelemetry's SDK: `export_logs.py proto|json COUNT`. The environment has the endpoint."""

import importlib
import sys

from opentelemetry._logs import SeverityNumber
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource


def main(encoding: str, count: int) -> None:
    exporter = importlib.import_module(f"opentelemetry.exporter.otlp.{encoding}.http._log_exporter").OTLPLogExporter
    for service, numbers in [("cart", range(count // 2)), ("shop", range(count // 2, count))]:
        provider = LoggerProvider(Resource.create({"service.name": service}))
        provider.add_log_record_processor(BatchLogRecordProcessor(exporter()))
        logger = provider.get_logger("payments", "1.0")
        for n in numbers:
            logger.emit(
                severity_number=SeverityNumber.ERROR,
                severity_text="ERROR",
                body=f"payment {n} in Zürich",
                attributes={"n": n, "http.status_code": 499 + n % 3, "ratio": 0.5, "paid": False, "tags": ["a", "b"]},
            )
            # The SDK drops records when its queue is full.
            if n % 500 == 499:
                provider.force_flush()
        provider.shutdown()


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
