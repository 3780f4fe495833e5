"""Docker inside the test's machine. No image is pulled: each is built on a copy of the machine's Debian."""

import subprocess

from holdfast.deploy.manifests import DEFAULT_IMAGE
from tests.manual.machine import CHECKOUT

_BUILD = f"""
systemctl enable --now docker
printf '[global]\\nno-index = true\\nfind-links = /wheels\\n' > /etc/pip.conf
: > /etc/apt/sources.list
tar -c --exclude=usr/lib/{{cni,erlang,postgresql,rabbitmq}} --exclude='usr/*bin/'{{docker,containerd}}'*' \\
    --exclude={{usr/local/bin,usr/share/{{doc,javascript,locale,man}},'libLLVM*','var/lib/apt/lists/*_*'}} \\
    -C / bin etc lib lib64 opt/python sbin usr var/lib/{{apt,dpkg}} wheels --no-recursion tmp var/cache/apt |
    docker import --change 'ENV PATH=/opt/python/bin:/usr/sbin:/usr/bin' - base
cd holdfast
export DOCKER_BUILDKIT=1
docker build -f holdfast/deploy/files/Dockerfile --build-arg BASE=base --tag {DEFAULT_IMAGE} .
"""


def machine_options(folder):
    """Return the options of systemd-nspawn that a container engine needs."""
    (folder / "docker").mkdir()
    return [
        "--capability=all",
        "--drop-capability=CAP_SYS_MODULE,CAP_SYS_TIME,CAP_SYS_RAWIO",
        "--system-call-filter=add_key keyctl bpf",
        # Its overlays cannot be stored on the machine's overlay.
        f"--bind={folder}/docker:/var/lib/docker",
    ]


def build(machine):
    """Build the image `base`, and Holdfast's on it."""
    files = subprocess.check_output(["sh", "-c", "git ls-files -z | tar -c --null -T -"], cwd=CHECKOUT)
    machine.run("mkdir holdfast; tar -x -C holdfast", files)
    machine.run(_BUILD)
