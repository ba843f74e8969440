"""Runs the control plane and DNS on the host, where they need no emulation."""

from e2e.harness import Tool, run
from e2e.kubernetes.cluster import ApiServer, configure_network
from e2e.real_kubelet.commands import HOST, NODE, POD_NETWORK, SERVICE_NETWORK

# Later kubelets need a newer containerd than that of Debian 12.
KUBELET_TOOLS = Tool.conda(
    "kubelet",
    "coredns",
    "etcd",
    "kubernetes-helm",
    *(f"kubernetes-{part}=1.34" for part in ("client", "node", "server")),
)
API_NAMES = ("10.96.0.1", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local")
NODE_TOKEN = "node"
COREFILE = f"""\
. {{
  bind {HOST}
  kubernetes cluster.local in-addr.arpa {{
    kubeconfig admin.conf test
    pods insecure
  }}
}}
"""


def create_network():
    configure_network(
        "tuntap add tap0 mode tap",
        f"address add {HOST}/24 dev tap0",
        "link set tap0 up",
        f"route add {POD_NETWORK} via {NODE}",
        f"route add {SERVICE_NETWORK} via {NODE}",
    )


def issue_kubelet_certificates(directory):
    """Creates the kubelet's certificate, and the one with which the API server connects to it."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    run(*f"{request} -keyout ca.key -out ca.crt -subj /CN=test-ca".split(), cwd=directory)
    for name, subject in {"api": "/O=system:masters/CN=api", "kubelet": "/CN=node-1"}.items():
        command = f"""{request} -keyout {name}.key -out {name}.crt -subj {subject} -CA ca.crt -CAkey ca.key
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{NODE},DNS:node-1"""
        run(*command.split(), cwd=directory)


def start_control_plane(testbed):
    """Returns the API server. Its directory has the credentials of the node."""
    create_network()
    api = ApiServer(testbed, host=HOST, names=API_NAMES, tool=KUBELET_TOOLS)
    issue_kubelet_certificates(api.directory)
    api.tokens[NODE_TOKEN] = "system:node:node-1,node-1,system:nodes"
    api.write_kubeconfig("node.conf", token=NODE_TOKEN)
    api.flags |= {
        "authorization-mode": "Node,RBAC",
        "kubelet-client-certificate": "api.crt",
        "kubelet-client-key": "api.key",
        "kubelet-preferred-address-types": "InternalIP",
        "service-cluster-ip-range": SERVICE_NETWORK,
    }
    api.start_with_controllers(
        f"--root-ca-file={api.certificates.ca_file}",
        f"--service-account-private-key-file={api.certificates.key_file}",
        "--node-monitor-grace-period=10m",
    )
    api.start_controller("kube-scheduler")
    (api.directory / "Corefile").write_text(COREFILE)
    testbed.process(api.bin / "coredns", "-conf", "Corefile", cwd=api.directory)
    return api
