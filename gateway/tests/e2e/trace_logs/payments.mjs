// Continues the traces that checkout.py prints, with the official Node SDK. Some payments fail, so the span that
// decides a trace comes from another process than most of its logs. OTEL_* variables configure the SDK.

import { createInterface } from "node:readline";

import { DiagConsoleLogger, DiagLogLevel, ROOT_CONTEXT, SpanStatusCode, TraceFlags, diag, trace } from "@opentelemetry/api";
import { OTLPLogExporter } from "@opentelemetry/exporter-logs-otlp-proto";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto";
import { detectResources, envDetector } from "@opentelemetry/resources";
import { BatchLogRecordProcessor, LoggerProvider } from "@opentelemetry/sdk-logs";
import { BasicTracerProvider, BatchSpanProcessor } from "@opentelemetry/sdk-trace-base";

const FAILURE_PROBABILITY = 0.1;

diag.setLogger(new DiagConsoleLogger(), DiagLogLevel.WARN);
const resource = detectResources({ detectors: [envDetector] });
const traces = new BasicTracerProvider({ resource, spanProcessors: [new BatchSpanProcessor(new OTLPTraceExporter())] });
const logs = new LoggerProvider({ resource, processors: [new BatchLogRecordProcessor({ exporter: new OTLPLogExporter() })] });
const [tracer, logger] = [traces.getTracer("payments"), logs.getLogger("payments")];

for await (const line of createInterface({ input: process.stdin })) {
  const [traceId, spanId, order] = line.split(" ");
  const parent = trace.setSpanContext(ROOT_CONTEXT, { traceId, spanId, traceFlags: TraceFlags.SAMPLED, isRemote: true });
  const span = tracer.startSpan("charge", {}, parent);
  const context = trace.setSpan(parent, span);
  logger.emit({ context, severityText: "INFO", body: `charging order ${order}`, attributes: { provider: "card" } });
  if (Math.random() < FAILURE_PROBABILITY) {
    const attributes = { "exception.type": "Error", "exception.stacktrace": new Error("card declined").stack };
    logger.emit({ context, severityText: "ERROR", body: `failed to charge order ${order}`, attributes });
    span.setStatus({ code: SpanStatusCode.ERROR });
  }
  span.end();
}
await Promise.all([traces.shutdown(), logs.shutdown()]);
