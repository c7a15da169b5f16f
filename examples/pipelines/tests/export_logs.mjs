// Sends the same records as export_logs.py: `node export_logs.mjs COUNT`.
import { OTLPLogExporter } from "@opentelemetry/exporter-logs-otlp-http";
import { resourceFromAttributes } from "@opentelemetry/resources";
import { BatchLogRecordProcessor, LoggerProvider } from "@opentelemetry/sdk-logs";

const count = Number(process.argv[2]);
const half = Math.floor(count / 2);
for (const [service, start, end] of [["cart", 0, half], ["shop", half, count]]) {
  const provider = new LoggerProvider({
    resource: resourceFromAttributes({ "service.name": service }),
    processors: [new BatchLogRecordProcessor({ exporter: new OTLPLogExporter() })],
  });
  const logger = provider.getLogger("payments", "1.0");
  for (let n = start; n < end; n++) {
    const attributes = { n, "http.status_code": 499 + (n % 3), ratio: 0.5, paid: false, tags: ["a", "b"] };
    logger.emit({ severityNumber: 17, severityText: "ERROR", body: `payment ${n} in Zürich`, attributes });
    // The SDK drops records when its queue is full.
    if (n % 500 === 499) await provider.forceFlush();
  }
  await provider.shutdown();
}
