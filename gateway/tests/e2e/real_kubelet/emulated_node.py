"""The cluster's only node: a QEMU guest with a kubelet, containerd, crun, kube-proxy and cgroup v2.

Software emulation needs neither KVM nor a container engine on the host.
"""

import hashlib
import io
import json
import secrets
import shutil
import tarfile
from pathlib import Path

from e2e.harness import Testbed, Tool, run
from e2e.kubernetes.cluster import ApiServer
from e2e.real_kubelet.commands import HOST, NODE, POD_NETWORK, TIMEOUT

PACKAGES = "busybox-static,conntrack,containerd,containernetworking-plugins,crun,iproute2,iptables,kmod,mount,socat"
DEBIAN = Tool(
    "kubelet-debian",
    f'mmdebstrap --quiet --variant=essential --include={PACKAGES},linux-image-cloud-amd64 bookworm "$path"',
    ["mmdebstrap"],
)
BUSYBOX_IMAGE = "busybox:test"
LOG_BYTES_MAX = 64 << 10
VOLUMES = ("vdb", "vdc", "vdd")
# These features are slow to emulate.
CPU = "max,la57=off,erms=off,avx2=off,avx=off,smap=off,pku=off"
KERNEL_ARGUMENTS = (
    "root=/dev/vda rw init=/node-init console=ttyS0 net.ifnames=0 "
    "mitigations=off init_on_alloc=0 nowatchdog apparmor=0 quiet"
)
CONTAINERD = f"""\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{BUSYBOX_IMAGE}"
  stats_collect_period = 60
  cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options.BinaryName = "crun"
[timeouts]
  "io.containerd.timeout.task.state" = "30s"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"x509": {"clientCAFile": "/etc/kubernetes/ca.crt"}},
    "cgroupDriver": "cgroupfs",
    "clusterDNS": [HOST],
    "clusterDomain": "cluster.local",
    "containerLogMaxSize": str(LOG_BYTES_MAX),
    "runtimeRequestTimeout": "10m",
    "tlsCertFile": "/etc/kubernetes/kubelet.crt",
    "tlsPrivateKeyFile": "/etc/kubernetes/kubelet.key",
}
NETWORK = {
    "cniVersion": "0.4.0",
    "name": "pods",
    "plugins": [
        {"type": "ptp", "ipam": {"type": "host-local", "subnet": POD_NETWORK, "routes": [{"dst": "0.0.0.0/0"}]}}
    ],
}
# Runs in the node's file system, but natively, because unpacking an image takes minutes under emulation.
IMPORT_IMAGES = """
mount -t proc proc /proc
printf 'version = 2\\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\\n' >/images/containerd.toml
containerd --config /images/containerd.toml &
for _ in $(seq 300); do ctr version >/dev/null && break; sleep 1; done
for image in /images/*.tar; do ctr --namespace k8s.io images import "$image"; done
kill $!
wait
rm -r /images
"""


def build_tar(files: dict[str, bytes], links: dict[str, str]) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
        for path, target in links.items():
            entry = tarfile.TarInfo(path)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            archive.addfile(entry)
    return output.getvalue()


def build_busybox_image(busybox: Path) -> bytes:
    """The image of the pod sandboxes and of the test's own pods."""
    layer = build_tar(
        {"bin/busybox": busybox.read_bytes()}, {f"bin/{name}": "busybox" for name in ("cat", "sh", "sleep")}
    )
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "inf"]},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [BUSYBOX_IMAGE], "Layers": ["layer.tar"]}]
    documents = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    return build_tar({"layer.tar": layer, **documents}, {})


def build_disks(directory: Path, api: ApiServer, image: Path) -> None:
    root = directory / "root"
    run("cp", "--archive", "--reflink=auto", DEBIAN.path, root, timeout=TIMEOUT)
    for path, text in {
        "etc/cni/net.d/10-pods.conflist": json.dumps(NETWORK),
        "etc/containerd/config.toml": CONTAINERD,
        "etc/hosts": f"127.0.0.1 localhost\n{NODE} node-1\n",
        "etc/kubernetes/kubelet.json": json.dumps(KUBELET),
        "etc/machine-id": secrets.token_hex(16),
        "etc/resolv.conf": f"nameserver {HOST}\n",
    }.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        # A symbolic link would lead out of the node's file system.
        (root / path).unlink(missing_ok=True)
        (root / path).write_text(text)
    for name in ("admin.conf", "ca.crt", "kubelet.crt", "kubelet.key", "node.conf"):
        shutil.copy(api.directory / name, root / "etc/kubernetes")
    for name in ("kubelet", "kube-proxy"):
        shutil.copy(api.bin / name, root / "usr/local/bin")
    run("install", Path(__file__).with_name("node-init.sh"), root / "node-init")

    (root / "images").mkdir()
    shutil.copy(image, root / "images/corten.tar")
    (root / "images/busybox.tar").write_bytes(build_busybox_image(root / "bin/busybox"))
    # Mounts need a root that is a mount point.
    enter = f'mount --bind {root} {root} && exec chroot {root} /bin/bash -ec "$0"'
    run("unshare", "--mount", "--pid", "--kill-child", "sh", "-c", enter, IMPORT_IMAGES, timeout=TIMEOUT)

    make_disk = ["mkfs.ext4", "-q", "-E", "lazy_itable_init=0"]
    run(*make_disk, "-d", root, directory / "vda.img", "12G", timeout=TIMEOUT)
    shutil.rmtree(root)
    for volume in VOLUMES:
        run(*make_disk, "-m", "0", directory / f"{volume}.img", "2G", timeout=TIMEOUT)


def boot_node(testbed: Testbed) -> None:
    drives = " ".join(f"-drive file={disk}.img,format=raw,if=virtio,cache=unsafe" for disk in ("vda", *VOLUMES))
    command = f"""qemu-system-x86_64 -accel tcg,tb-size=1024 -cpu {CPU} -smp 1 -m 4096 -nodefaults -display none
        -no-reboot -serial file:console.log {drives} -device virtio-rng-pci
        -netdev tap,id=net,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile="""
    kernel, initrd = (next(DEBIAN.path.glob(f"boot/{name}-*")) for name in ("vmlinuz", "initrd.img"))
    testbed.process(*command.split(), "-kernel", kernel, "-initrd", initrd, "-append", KERNEL_ARGUMENTS)


def create_volumes(api: ApiServer) -> None:
    """Offers the node's disks as the default storage class. Their stated capacity fits the chart's claims."""
    metadata = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    provisioner = "kubernetes.io/no-provisioner"
    api.create(
        {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata, "provisioner": provisioner}
    )
    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for volume in VOLUMES:
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "100Gi"},
            "local": {"path": f"/mnt/{volume}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
            "storageClassName": "local",
        }
        api.create({"kind": "PersistentVolume", "metadata": {"name": volume}, "spec": spec})
