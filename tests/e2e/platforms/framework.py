"""framework.py STEP [ARGUMENT...]: schedulers on the package `mesoshttp`.

The expected states, reasons and status codes are those of scheduler.proto, mesos.proto and the API's manual.
"""

import json
import logging
import os
import subprocess
import sys
import threading
import time
import uuid

import requests
from mesoshttp.client import MesosClient
from waiting import until

URL = os.environ["API"] + "/api/v1/scheduler"
AUTH = ("user", os.environ["TOKEN"])
SLEEP = "trap exit TERM; sleep 999 & wait"
NO_FILTER = {"filters": {"refuse_seconds": 0}}
MesosClient.WAIT_TIME = 0.5
logging.basicConfig(filename="framework.log")


def kubectl(*arguments):
    return subprocess.check_output(["kubectl", *arguments], text=True)


def scalars(offer):
    return {r["name"]: r["scalar"]["value"] for r in offer.offer["resources"] if r["type"] == "SCALAR"}


def task(name, script=SLEEP, cpus=0.01, mem=32, **fields):
    return {
        "name": name,
        "task_id": {"value": name},
        "resources": [{"name": n, "type": "SCALAR", "scalar": {"value": v}} for n, v in [("cpus", cpus), ("mem", mem)]],
        "command": {"value": script},
        "container": {"type": "DOCKER", "docker": {"image": os.environ["I"]}},
        **fields,
    }


class Framework:
    def __init__(self, role=None, framework_id=None):
        self.offers, self.updates, self.rescinded, self.errors, self.streams = [], [], [], [], []
        self.client = MesosClient([os.environ["API"]], frameworkId=framework_id, max_reconnect=100)
        self.client.requests_auth = AUTH
        self.client.set_role(role)
        self.client.on("SUBSCRIBED", self.streams.append)
        self.client.on("OFFERS", self.offers.extend)
        self.client.on("RESCIND", lambda event: self.rescinded.append(event["offer_id"]))
        self.client.on("UPDATE", lambda event: self.updates.append(event["status"]))
        self.client.on("ERROR", self.fail)
        self.client.connection_timeout = 20
        threading.Thread(target=self.client.register, daemon=True).start()
        until(lambda: self.streams or self.errors)

    def fail(self, message):
        self.client.disconnect = True
        self.errors.append(message)

    def offer(self, agent=None):
        """Returns a new offer, so that it does not expire before it is used."""
        self.call("SUPPRESS")
        time.sleep(0.3)
        while self.offers:
            self.offers.pop().decline(NO_FILTER)
        self.call("REVIVE")
        return until(lambda: [o for o in self.offers if agent in (None, o.offer["agent_id"]["value"])])[0]

    def call(self, kind, stream=None, **fields):
        body = {"framework_id": {"value": self.client.frameworkId}, "type": kind, **fields}
        headers = {"Mesos-Stream-Id": stream or self.client.streamId}
        return requests.post(URL, json=body, auth=AUTH, headers=headers, timeout=20)

    def wait(self, name, state, **fields):
        wanted = {"task_id": {"value": name}, "state": state, **fields}
        try:
            return until(lambda: [u for u in self.updates if wanted.items() <= u.items()])[0]
        except AssertionError:
            sys.exit(f"no {wanted} in {self.updates}")

    def tear_down(self):
        self.client.disconnect = True
        assert self.call("TEARDOWN").status_code == 202
        until(lambda: self.client.frameworkId not in kubectl("get", "pods", "-o", "json"))


def subscribe(info, **options):
    body = {
        "type": "SUBSCRIBE",
        "framework_id": info.get("id"),
        "subscribe": {"framework_info": {"user": "", "name": "raw", **info}},
    }
    return requests.post(URL, json=body, stream=True, timeout=30, **{"auth": AUTH, **options})


def next_event(response, kind):
    """Reads RecordIO without acknowledging anything."""
    for _ in range(100):
        length = int(b"".join(iter(lambda: response.raw.read(1), b"\n")))
        event = json.loads(response.raw.read(length))
        if event["type"] == kind:
            return event[kind.lower()]
    sys.exit(f"no {kind}")


def protocol():
    assert subscribe({}, auth=None).status_code == 403
    assert subscribe({"role": "other"}).status_code == 403
    assert subscribe({}, headers={"Content-Type": "application/x-protobuf"}).status_code == 415
    assert subscribe({}, headers={"Accept": "application/x-protobuf"}).status_code == 406
    assert Framework(framework_id="unknown").errors == ["Framework has been removed"]
    first = Framework()
    assert first.call("REVIVE", stream="wrong").status_code == 400
    assert "MESSAGE" in first.call("MESSAGE").text
    assert "RESERVE" in first.call("ACCEPT", accept={"operations": [{"type": "RESERVE"}]}).text

    # An update is repeated until it is acknowledged, and holds back the next one.
    raw = subscribe({"id": {"value": first.client.frameworkId}})
    assert until(lambda: first.errors) == ["Framework failed over"]
    [offer] = next_event(raw, "OFFERS")["offers"]
    launch = {"type": "LAUNCH", "launch": {"task_infos": [task("short", "true")]}}
    accept = {"offer_ids": [offer["id"]], "operations": [launch]}
    assert first.call("ACCEPT", stream=raw.headers["Mesos-Stream-Id"], accept=accept).status_code == 202
    sent, repeated = (next_event(raw, "UPDATE")["status"] for _ in range(2))
    assert (sent["state"], sent["uuid"]) == ("TASK_RUNNING", repeated["uuid"])
    second = Framework(framework_id=first.client.frameworkId)
    second.wait("short", "TASK_FINISHED")
    assert second.updates[0]["uuid"] == sent["uuid"]

    # Without a failover timeout, a disconnected framework is removed.
    subscribe({"id": {"value": first.client.frameworkId}}).close()
    until(lambda: first.call("REVIVE").status_code == 403)
    until(lambda: not kubectl("get", "pods", "-o", "name"))


def lifecycle():
    framework = Framework()

    def deploy(name):
        offer = framework.offer()
        port = next(r for r in offer.offer["resources"] if r["name"] == "ports")["ranges"]["range"][0]["begin"]
        web = task(
            name,
            f"echo {name} >/tmp/index.html; httpd -h /tmp; {SLEEP}",
            health_check={"http": {"port": 80}, "interval_seconds": 1},
        )
        web["resources"].append(
            {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": port, "end": port}]}}
        )
        web["container"]["docker"] |= {
            "network": "BRIDGE",
            "port_mappings": [{"host_port": port, "container_port": 80}],
        }
        offer.accept([web])
        status = framework.wait(name, "TASK_RUNNING", healthy=True)
        assert requests.get(f"http://{offer.offer['hostname']}:{port}", timeout=10).content.decode() == f"{name}\n"
        return status["agent_id"]["value"]

    agent = deploy("old")
    deploy("néw")
    framework.streams[0].kill(agent, "old")
    framework.wait("old", "TASK_KILLED")
    framework.offer().accept([task("good", "echo done"), task("bad", "exit 3"), task("néw")])
    framework.wait("néw", "TASK_ERROR", reason="REASON_TASK_INVALID")
    framework.wait("good", "TASK_FINISHED")
    framework.wait("bad", "TASK_FAILED", message="Container exited with status 3")
    framework.streams[0].reconcile([{"task_id": {"value": name}} for name in ("old", "néw")])
    framework.wait("old", "TASK_LOST", reason="REASON_RECONCILIATION")
    assert "uuid" not in framework.wait("néw", "TASK_RUNNING", reason="REASON_RECONCILIATION")
    framework.tear_down()


def rejections():
    kubectl("create", "quota", "small", "--hard", "requests.memory=100Mi")
    framework = Framework()
    offer = framework.offer()
    missing = {"type": "DOCKER", "docker": {"image": "127.0.0.1:1/missing"}}
    executor = {"executor_id": {"value": "custom"}}
    offer.accept(
        [
            task("executor", executor=executor),
            task("image", container=None),
            task("resources", cpus=9999),
            task("quota", mem=200),
            task("pull", container=missing),
        ]
    )
    for name in ("executor", "image", "resources", "quota"):
        assert name in framework.wait(name, "TASK_ERROR")["message"]
    framework.wait("pull", "TASK_FAILED", reason="REASON_CONTAINER_LAUNCH_FAILED")
    offer.accept([task("again")])
    framework.wait("again", "TASK_LOST", reason="REASON_INVALID_OFFERS")
    kubectl("delete", "quota", "small")
    framework.tear_down()


def filters():
    hoarder = Framework()
    held = hoarder.offer()
    other = Framework()
    until(lambda: held.offer["id"] in hoarder.rescinded)
    hoarder.call("SUPPRESS")
    offer = until(lambda: other.offers).pop()
    assert scalars(offer) == scalars(held)
    offer.decline({"filters": {"refuse_seconds": 2}})
    until(lambda: other.offers).pop().decline({"filters": {"refuse_seconds": 999}})
    # The hoarder's offer proves that an allocation has passed over the other framework.
    hoarder.offer()
    assert not other.offers
    hoarder.tear_down()
    other.streams[0].revive()
    until(lambda: other.offers)
    other.tear_down()


class Greedy(Framework):
    """Fills every offer with tasks, whose size is a fraction of the cluster."""

    def start(self, total, cpus, mem, script=SLEEP):
        self.size = {"cpus": int(total["cpus"] * cpus * 1000) / 1000, "mem": int(total["mem"] * mem)}
        self.script, self.fraction = script, max(cpus, mem)
        self.client.on("OFFERS", self.fill)

    def fill(self, offers):
        for offer in offers:
            count = min(int(scalars(offer).get(name, 0) / size + 1e-6) for name, size in self.size.items())
            tasks = [task(uuid.uuid4().hex, self.script, **self.size) for _ in range(count)]
            if tasks:
                offer.accept(tasks)
            else:
                offer.decline()

    def share(self):
        states = {update["task_id"]["value"]: update["state"] for update in self.updates}
        return list(states.values()).count("TASK_RUNNING") * self.fraction


def other_workloads():
    def run(name, cpus):
        container = {
            "name": name,
            "image": os.environ["I"],
            "command": ["true"],
            "resources": {"requests": {"cpu": round(cpus, 3)}},
        }
        kubectl(
            "run",
            name,
            "--image",
            os.environ["I"],
            "--restart",
            "Never",
            "--overrides",
            json.dumps({"spec": {"containers": [container]}}),
        )
        kubectl("wait", "--for", "jsonpath={.status.phase}=Succeeded", f"pod/{name}")
        kubectl("delete", "pod", name)

    framework = Greedy()
    total = scalars(framework.offer())
    run("beside-an-offer", total["cpus"] * 0.9)
    framework.start(total, 1 / 4, 1 / 100, "sleep $((RANDOM % 4 + 2))")
    framework.offer()
    until(lambda: framework.share() == 1)
    run("among-small-tasks", total["cpus"] * 0.9)
    framework.tear_down()


def compete(*contenders):
    # It holds all resources until both have subscribed, because nothing is preempted.
    starter = Framework()
    total = scalars(starter.offer())
    frameworks = [Greedy(role) for role, *_ in contenders]
    for framework, (_, cpus, mem, _) in zip(frameworks, contenders):
        framework.start(total, cpus, mem)
    starter.tear_down()
    try:
        until(lambda: all(abs(f.share() / fair - 1) <= 0.05 for f, (*_, fair) in zip(frameworks, contenders)), 35)
    except AssertionError:
        sys.exit(f"the shares are {[framework.share() for framework in frameworks]}")
    for framework in frameworks:
        framework.call("SUPPRESS")
    for framework in frameworks:
        framework.tear_down()


def dominant_shares():
    # Equal dominant shares s use all CPUs when s / 2 + s = 1.
    compete(("a", 1 / 18, 1 / 9, 2 / 3), ("b", 1 / 6, 1 / 36, 2 / 3))


def weights():
    compete(("a", 1 / 9, 1 / 100, 1 / 3), ("double", 1 / 9, 1 / 100, 2 / 3))


def leader_change(leader, follower):
    framework = Framework()
    framework.offer(follower).accept([task("survivor")])
    framework.wait("survivor", "TASK_RUNNING")
    framework.offer(leader).accept([task("victim")])
    framework.wait("victim", "TASK_RUNNING")
    victim = kubectl("get", "pods", "--field-selector", f"spec.nodeName={leader}", "-o", "name").strip()
    path = "/spec/tolerations/0/tolerationSeconds"
    shorten = [{"op": "test", "path": path, "value": 75}, {"op": "replace", "path": path, "value": 1}]
    kubectl("patch", victim, "--type", "json", "-p", json.dumps(shorten))
    before = framework.client.frameworkId
    subprocess.run(["orc", "lab", "kill", leader], check=True, capture_output=True)
    until(lambda: len(framework.streams) > 1)
    assert framework.client.frameworkId == before
    framework.call("RECONCILE", reconcile={})
    framework.wait("survivor", "TASK_RUNNING", reason="REASON_RECONCILIATION")
    framework.streams[-1].kill(follower, "survivor")
    framework.wait("survivor", "TASK_KILLED")
    framework.wait("victim", "TASK_LOST")


globals()[sys.argv[1]](*sys.argv[2:])
