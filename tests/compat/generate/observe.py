"""Prints scenarios, without answers, that run the probe with random options.

    observe.py FIRST_SEED COUNT

A case is a `run`, an `exec`, a Compose service or a build step. It prints how its facts differ from the plain ones.
"""

import json
import random
import sys

# Of each group, a case has at most one choice: the flags of `run`, and the Compose keys that mean the same.
GROUPS = {
    "user": [
        ("-u app", {"user": "app"}),
        ("-u 1000:44", {"user": "1000:44"}),
        ("-u 4321", {"user": "4321"}),
        ("-u nobody:audio", {"user": "nobody:audio"}),
    ],
    "groups": [("--group-add audio --group-add 777", {"group_add": ["audio", "777"]})],
    "directory": [
        ("-w /data", {"working_dir": "/data"}),
        ("-w /new/dir", {"working_dir": "/new/dir"}),
    ],
    "environment": [
        ("-e HOME=/tmp -e A=b=c", {"environment": ["HOME=/tmp", "A=b=c"]}),
        ("-e HOME= -e TERM=vt100", {"environment": ["HOME=", "TERM=vt100"]}),
        ("-e HOSTNAME=other -e UNSET", {"environment": ["HOSTNAME=other", "UNSET"]}),
    ],
    "init": [("--init", {"init": True})],
    "terminal": [("-t", {"tty": True})],
    "privileged": [("--privileged", {"privileged": True})],
    "added": [
        ("--cap-add NET_ADMIN", {"cap_add": ["NET_ADMIN"]}),
        ("--cap-add SYS_ADMIN", {"cap_add": ["SYS_ADMIN"]}),
        ("--cap-add sys_ptrace --cap-add CAP_SYS_NICE", {"cap_add": ["sys_ptrace", "CAP_SYS_NICE"]}),
    ],
    "dropped": [
        ("--cap-drop ALL", {"cap_drop": ["ALL"]}),
        ("--cap-drop NET_RAW --cap-drop MKNOD", {"cap_drop": ["NET_RAW", "MKNOD"]}),
    ],
    "security": [
        (f"--security-opt {option}", {"security_opt": [option]})
        for option in ["no-new-privileges", "no-new-privileges:false", "seccomp=unconfined", "systempaths=unconfined"]
    ],
    "read-only": [("--read-only", {"read_only": True})],
    "tmpfs": [
        (f"--tmpfs {mount}", {"tmpfs": [mount]})
        for mount in ["/tmp", "/run", "/data", "/tmp:exec,dev,size=2m", "/home/app:uid=1000,mode=700", "/cache:ro,noatime"]
    ],
    "mount": [
        *(
            (f"-v {mount.replace('./', '$PWD/')}", {"volumes": [mount]})
            for mount in [
                "./directory:/mnt",
                "./directory:/data:ro",
                "./directory:/mnt:rslave",
                "./file:/etc/app/app.conf:ro",
                "./missing:/mnt",
                "/data",
                "/etc/hosts:/etc/hosts:ro",
                "/dev/made:/dev/made",
                "/dev/shm:/dev/shm",
                "/dev:/dev",
                "/sys:/sys:ro",
            ]
        ),
        (
            "--mount type=tmpfs,dst=/scratch,tmpfs-size=1m,tmpfs-mode=1770",
            {"volumes": [{"type": "tmpfs", "target": "/scratch", "tmpfs": {"size": "1m", "mode": 0o1770}}]},
        ),
        (
            "--mount type=volume,dst=/data,volume-nocopy",
            {"volumes": [{"type": "volume", "target": "/data", "volume": {"nocopy": True}}]},
        ),
        # Compose drops the mode of a container's volumes: see the row `Shared namespaces`.
        ("--volumes-from peer:ro", {"volumes_from": ["container:peer"]}),
    ],
    "device": [
        *(
            (f"--device {device}", {"devices": [device]})
            for device in ["/dev/made/spare", "/dev/made/spare:/dev/made/spare:r", "/dev/made", "/dev/zero:/dev/other"]
        ),
        ("--device-cgroup-rule 'c 60:* r'", {"device_cgroup_rules": ["c 60:* r"]}),
    ],
    "shm": [("--shm-size 10m", {"shm_size": "10m"})],
    "ipc": [(f"--ipc {mode}", {"ipc": mode}) for mode in ["host", "none", "shareable", "container:peer"]],
    "pid": [(f"--pid {mode}", {"pid": mode}) for mode in ["host", "container:peer"]],
    "uts": [
        ("--uts host", {"uts": "host"}),
        ("--hostname box", {"hostname": "box"}),
        ("--hostname box.example.com", {"hostname": "box.example.com"}),
        ("--hostname box --domainname example.com", {"hostname": "box", "domainname": "example.com"}),
    ],
    "cgroup": [(f"--cgroupns {mode}", {"cgroup": mode}) for mode in ["host", "private"]],
    "network": [
        *((f"--network {mode}", {"network_mode": mode}) for mode in ["host", "none", "bridge", "container:peer"]),
        *((f"--network {name} -e NAMES=peer", {"networks": [name]}) for name in ["front", "closed", "narrow", "dual"]),
    ],
    "resolver": [
        ("--dns 10.99.0.2", {"dns": "10.99.0.2"}),
        ("--dns-search .", {"dns_search": "."}),
        ("--dns-search example.com --dns-search lan", {"dns_search": ["example.com", "lan"]}),
        ("--dns-option ndots:2", {"dns_opt": ["ndots:2"]}),
    ],
    "hosts": [
        (f"--add-host {entry}", {"extra_hosts": [entry]}) for entry in ["extra:10.99.0.9", "extra:host-gateway", "nas=127.0.0.5"]
    ],
    "sysctl": [
        (f"--sysctl {setting}", {"sysctls": [setting]})
        for setting in [
            "net.core.somaxconn=511",
            "net.ipv4.ip_unprivileged_port_start=1024",
            "net.ipv6.conf.all.disable_ipv6=1",
            "kernel.msgmax=4096",
        ]
    ],
    "ulimit": [
        ("--ulimit nofile=1024:2048", {"ulimits": {"nofile": {"soft": 1024, "hard": 2048}}}),
        ("--ulimit nproc=999 --ulimit stack=1048576", {"ulimits": {"nproc": 999, "stack": 1048576}}),
    ],
    "limits": [
        ("-m 64m --cpus 1.5", {"mem_limit": "64m", "cpus": 1.5}),
        ("--pids-limit 99 --cpuset-cpus 0", {"pids_limit": 99, "cpuset": "0"}),
        ("--oom-score-adj 777", {"oom_score_adj": 777}),
    ],
}
NETWORKS = {"front": "", "closed": "--internal", "narrow": "-o com.docker.network.driver.mtu=1400", "dual": "--ipv6"}
EXEC_FLAGS = ["-u app", "-u 0", "-u 4321:5", "-w /tmp", "-e HOME=/data -e B=c", "-t", "--privileged"]
BUILD_FLAGS = [
    "--add-host extra:10.99.0.9",
    "--network host",
    "--network none",
    "--shm-size 10m",
    "--ulimit nofile=1024:2048",
    "--build-arg HTTP_PROXY=http://10.99.0.9:1",
    "--build-arg VERSION=2",
]
INSTRUCTIONS = ["USER app", "USER 4321", "USER app:audio", "WORKDIR /data", "ENV HOME=/tmp A=b", "ARG VERSION=1", "VOLUME /data"]
RUN_FLAGS = [
    "--network=none",
    "--mount=type=tmpfs,target=/scratch",
    "--mount=type=tmpfs,target=/tmp,size=1m",
    "--mount=type=cache,target=/cache",
    "--mount=type=cache,target=/owned,uid=1000,mode=700",
    "--mount=type=bind,source=directory,target=/mnt",
    "--mount=type=bind,source=directory,target=/writable,rw",
    "--mount=type=secret,id=token",
    "--mount=type=secret,id=token,target=/etc/token,uid=1000,mode=440",
    "--mount=type=secret,id=token,env=TOKEN",
]


def options(rng):
    """Returns flags, the Compose service with the same meaning, and the commands that create what they name."""
    choices = [rng.choice(GROUPS[name]) for name in rng.sample(sorted(GROUPS), rng.randint(2, 6))]
    flags = " ".join(flag for flag, _ in choices)
    service = {key: value for _, keys in choices for key, value in keys.items()}
    networks = service.get("networks", [])
    commands = [f"docker network create {NETWORKS[name]} {name} >/dev/null" for name in networks]
    if "peer" in flags:
        commands.append(" ".join(["peer", *(f"--network {name}" for name in networks)]))
    return flags, service, commands


def run_case(rng):
    flags, _, commands = options(rng)
    return [], [*commands, f"observe run docker run --rm {flags} probe"]


def exec_case(rng):
    flags, _, commands = options(rng)
    own = " ".join(rng.sample(EXEC_FLAGS, rng.randint(0, 2)))
    return [], [
        *commands,
        f"docker run -d --name main {flags} probe sleep 600 &>/dev/null || echo failed",
        f"observe run docker exec {own} main /probe/probe.sh",
    ]


def compose_case(rng):
    _, service, commands = options(rng)
    project = {"services": {"main": {"image": "probe", **service}}}
    if "networks" in service:
        project["networks"] = {name: {"external": True} for name in service["networks"]}
    return ["--- compose.yaml", json.dumps(project)], [*commands, "observe run up"]


def build_case(rng):
    flags = {flag.split()[0]: flag for flag in rng.sample(BUILD_FLAGS, rng.randint(0, 2))}
    step = " ".join(["RUN", *rng.sample(RUN_FLAGS, rng.randint(0, 3)), "/probe/probe.sh"])
    lines = ["--- Dockerfile", "FROM probe", *rng.sample(INSTRUCTIONS, rng.randint(0, 3)), step]
    return lines, [f"observe build docker build --no-cache --progress plain --secret id=token,src=file {' '.join(flags.values())} ."]


first, count = map(int, sys.argv[1:])
for seed in range(first, first + count):
    generator = random.Random(seed)
    case = generator.choice([run_case, run_case, exec_case, compose_case, compose_case, build_case])
    files, steps = case(generator)
    print(f"=== Seed {seed}", *files, *(f"$ {step}" for step in [". /run/compat/observe.sh", *steps]), "", sep="\n")
