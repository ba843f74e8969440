"""The file reader, the API reader and `kubectl logs --follow` get each line of a log that the kubelet rotates."""

import time
from collections import Counter

from e2e.kubernetes.cluster import ApiServer
from e2e.real_kubelet.commands import create_namespace, expect, helm, run_on_node
from e2e.real_kubelet.emulated_node import BUSYBOX_IMAGE, LOG_BYTES_MAX
from e2e.real_kubelet.markers import REAL_KUBELET
from e2e.real_kubelet.numbered_items import BACKEND_URL, RecordingBackend, find_numbers

pytestmark = REAL_KUBELET

LOG_PATTERN = "/var/log/pods/logs_writer_*/writer/0.log"
PADDING = "x" * 200
# Enough to cause a rotation.
BURST_LINES = LOG_BYTES_MAX // len(PADDING)
CONFIG = f"""
discovery.kubernetes "writer" {{
  role = "pod"
  selectors {{
    role  = "pod"
    field = "metadata.name=writer"
  }}
}}
loki.source.kubernetes "writer" {{
  targets    = discovery.kubernetes.writer.targets
  forward_to = [loki.write.api.receiver]
}}
loki.write "api" {{
  endpoint {{ url = "{BACKEND_URL}/api/push" }}
}}

loki.source.file "writer" {{
  targets    = [{{__path__ = "{LOG_PATTERN}"}}]
  forward_to = [loki.write.file.receiver]
  file_match {{ enabled = true }}
}}
loki.write "file" {{
  endpoint {{ url = "{BACKEND_URL}/file/push" }}
}}
"""


class WriterPod:
    """A pod that copies a named pipe on the node to its log."""

    def __init__(self, api: ApiServer) -> None:
        run_on_node("mkdir /var/writer; mkfifo /var/writer/lines")
        container = {
            "name": "writer",
            "image": BUSYBOX_IMAGE,
            "command": ["sh", "-c", "exec cat <>/writer/lines"],
            "volumeMounts": [{"name": "pipe", "mountPath": "/writer"}],
        }
        spec = {"containers": [container], "volumes": [{"name": "pipe", "hostPath": {"path": "/var/writer"}}]}
        api.create({"kind": "Pod", "metadata": {"name": "writer", "namespace": "logs"}, "spec": spec})
        expect(lambda: api.run("kubectl --namespace=logs wait --for=condition=Ready pod/writer"), "the writer runs")
        self.lines = 0

    def write(self, count: int) -> None:
        run_on_node(f"printf '<line %d> {PADDING}\\n' {{{self.lines}..{self.lines + count - 1}}} >/var/writer/lines")
        self.lines += count


def test_readers_get_each_line_once_across_log_rotation(api, testbed):
    backend = RecordingBackend(testbed)
    create_namespace(api, "logs", "privileged")
    helm(api, "install", "logs", {"config": CONFIG, "mode": "daemonset", "ports": None})
    writer = WriterPod(api)
    kubectl = testbed.process("kubectl", "--namespace=logs", "logs", "--follow", "writer", environment=api.environment)

    def received() -> dict[str, Counter[int]]:
        return {
            "kubectl": find_numbers("line", kubectl.log.read_bytes()),
            "loki.source.kubernetes": backend.stored("line", "/api"),
            "loki.source.file": backend.stored("line", "/file"),
        }

    def expect_last_line() -> None:
        last = writer.lines - 1
        expect(lambda: all(last in lines for lines in received().values()), f"all readers have line {last}")

    def expect_rotation() -> None:
        expect(lambda: int(run_on_node(f"stat --format=%s {LOG_PATTERN}")) < LOG_BYTES_MAX, "the log is rotated")

    writer.write(1)
    expect_last_line()
    for _ in range(3):
        writer.write(BURST_LINES)
        expect_last_line()
        expect_rotation()
    for reader, lines in received().items():
        assert lines == Counter(range(writer.lines)), reader

    # If rotations overtake a stream, the kubelet skips or repeats files in it. Only the file reader must then be exact.
    for _ in range(8):
        writer.write(BURST_LINES)
        time.sleep(5)
    expect_rotation()
    writer.write(1)
    expect_last_line()
    for reader, lines in received().items():
        print(f"{reader}: {len(lines)} of {writer.lines} lines, {lines.total() - len(lines)} duplicates")
    assert received()["loki.source.file"] == Counter(range(writer.lines))
    api.run("kubectl delete namespace logs --wait=false")
