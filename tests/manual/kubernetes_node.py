"""
A Kubernetes cluster of one node, inside the test's machine.

The machine shares the host's kernel. Its /proc/sys and /sys are read-only, except for its own network and
control groups, and it cannot load modules. Pods get no resource limits, and nothing enforces network
policies.
"""

import json
import shutil
from pathlib import Path

from tests.manual.machine import ADDRESS, issuing

DISKS = "/srv/disks"
_PROGRAMS = (
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "kube-proxy",
    "kubectl",
)
_PODS = "198.51.100.0/24"
_SERVICES = "203.0.113.0/24"
_CONTAINERD = """
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:latest"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d"}
"""
_NETWORK = {
    "cniVersion": "0.4.0",
    "name": "pods",
    "type": "bridge",
    "bridge": "pods",
    "isDefaultGateway": True,
    "ipam": {"type": "host-local", "subnet": _PODS},
}
_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"x509": {"clientCAFile": "/root/ca.pem"}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [ADDRESS],
    "clusterDomain": "cluster.local",
    "protectKernelDefaults": True,
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failSwapOn": False,
    "oomScoreAdj": 0,
    # The disk is the host's, and an image that was removed could not be pulled again.
    "localStorageCapacityIsolation": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%"},
}
_START = f"""
for folder in /proc/sys/{{vm,kernel}} /sys; do
    findmnt -no OPTIONS -T $folder | tail -1 | grep ^ro,
done
# The kubelet insists on these values, so it reads them from ordinary files.
for setting in vm/{{overcommit_memory=1,panic_on_oom=0}} kernel/{{panic=10,panic_on_oops=1}} \\
    kernel/keys/{{root_maxkeys=1000000,root_maxbytes=25000000}}; do
    file=$(mktemp); echo ${{setting#*=}} > $file; mount --bind $file /proc/sys/${{setting%=*}}
done
ln -s console /dev/kmsg
ip link add pods up type bridge
ip route add {_SERVICES} dev pods src {ADDRESS}
echo $(openssl rand -hex 16),admin,1,system:masters > tokens
kubectl config set-cluster test --server=https://{ADDRESS}:6443 --certificate-authority=/root/ca.pem
kubectl config set-credentials admin --token=$(cut -d, -f1 tokens)
kubectl config set-context test --cluster=test --user=admin --namespace=holdfast
kubectl config use-context test
start() {{ systemd-run --unit=$1 --same-dir --property=Restart=always --property=RestartSec=5 "$@"; }}
start dnsmasq --keep-in-foreground --no-resolv --no-hosts --addn-hosts=/etc/services.hosts --local=/#/
start etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={ADDRESS} \\
    --tls-cert-file=node.crt --tls-private-key-file=node.key --token-auth-file=tokens \\
    --kubelet-client-certificate=node.crt --kubelet-client-key=node.key \\
    --kubelet-preferred-address-types=InternalIP --service-cluster-ip-range={_SERVICES} \\
    --service-account-key-file=node.crt --service-account-signing-key-file=node.key \\
    --service-account-issuer=https://issuer.invalid
start kube-controller-manager --kubeconfig=.kube/config --leader-elect=false --secure-port=0
start kube-scheduler --kubeconfig=.kube/config --leader-elect=false --secure-port=0
start kubelet --kubeconfig=.kube/config --config=kubelet.json --node-ip={ADDRESS} --hostname-override=node
start kube-proxy --kubeconfig=.kube/config --hostname-override=node --oom-score-adj=0 \\
    --conntrack-max-per-core=0
"""


def machine_options(folder):
    """Return the options of systemd-nspawn that give the machine Kubernetes' programs."""
    (folder / "containerd").mkdir()
    options = [f"--bind={folder}/containerd:/var/lib/containerd"]
    for name in _PROGRAMS:
        found = shutil.which(name)
        assert found is not None, f"{name} is not on the PATH"
        options.append(f"--bind-ro={Path(found).resolve()}:/usr/local/bin/{name}")
    return options


def load_image(machine, image):
    """Give containerd one of Docker's images, and one for the pods' sandboxes; then stop Docker."""
    machine.run(f"""
        printf 'FROM base\\nENTRYPOINT ["/usr/bin/sleep", "infinity"]' | docker build --tag pause -
        docker save pause {image} | ctr --namespace k8s.io images import -
        systemctl disable --now docker.socket docker
        iptables --policy FORWARD ACCEPT
    """)


def start(machine):
    machine.run("install -D /dev/stdin /etc/cni/net.d/pods.conf", json.dumps(_NETWORK).encode())
    machine.run("cat > /etc/containerd/config.toml; systemctl restart containerd", _CONTAINERD.encode())
    machine.run("cat > kubelet.json", json.dumps(_KUBELET).encode())
    machine.run(issuing("node", ADDRESS))
    machine.run(_START)
    machine.wait_for("kubectl wait --for=condition=Ready node/node")


def provide_disks(machine):
    """Give each claim an empty folder of root's, as a storage provisioner would."""
    on_the_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for claim in json.loads(machine.run("kubectl get pvc -o json"))["items"]:
        name = claim["metadata"]["name"]
        spec = {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {"namespace": "holdfast", "name": name},
            "local": {"path": f"{DISKS}/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_the_node]}},
        }
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}
        machine.run(f"mkdir -p {DISKS}/{name}; kubectl apply -f -", json.dumps(volume).encode())


def publish_services(machine):
    """Give each Service its name, as the cluster's DNS would; return their addresses."""
    services = json.loads(machine.run("kubectl get services -o json"))["items"]
    addresses = {service["metadata"]["name"]: service["spec"]["clusterIP"] for service in services}
    hosts = "".join(f"{address} {name}.holdfast.svc.cluster.local\n" for name, address in addresses.items())
    machine.run("cat > /etc/services.hosts; systemctl restart dnsmasq", hosts.encode())
    return addresses
