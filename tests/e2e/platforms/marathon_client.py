"""marathon_client.py STEP: uses the API through the package `marathon`. The steps run in order."""

import collections.abc
import logging
import os
import sys
import threading
import unittest

import requests
from marathon import MarathonApp, MarathonClient
from marathon.exceptions import ConflictError, MarathonHttpError, NotFoundError
from marathon.models import MarathonGroup
from waiting import until

# The package's last release uses this alias, which Python 3.10 removed.
collections.Iterable = collections.abc.Iterable
client = MarathonClient(os.environ["API"], auth_token=os.environ["TOKEN"])
raises = unittest.TestCase().assertRaisesRegex
events = []
logging.basicConfig(filename="marathon.log")


def follow():
    # The package sends a token to the event stream only as a password.
    subscriber = MarathonClient(os.environ["API"], "user", os.environ["TOKEN"])
    events.extend(subscriber.event_stream())


def seen(kind, **fields):
    return [e for e in events if e.event_type == kind and fields.items() <= vars(e).items()]


def finish(deployment):
    until(lambda: seen("deployment_success", id=deployment["deploymentId"]))
    assert not client.list_deployments()


def app(**fields):
    return MarathonApp(
        cmd="echo $VERSION >/tmp/index.html; trap exit TERM; httpd -f -p $PORT0 -h /tmp & wait",
        cpus=0.01,
        mem=32,
        env={"VERSION": "1"},
        container={"docker": {"image": os.environ["I"]}},
        health_checks=[{"protocol": "MESOS_HTTP", "intervalSeconds": 1, "maxConsecutiveFailures": 2}],
        upgrade_strategy={"minimumHealthCapacity": 1, "maximumOverCapacity": 0},
        **fields,
    )


def running(name="/shop/web"):
    return {task.id for task in client.list_tasks(name, state="TASK_RUNNING")}


def serves(text):
    endpoint = client.list_endpoints()[0]
    try:
        return requests.get(f"http://{endpoint.host}:{endpoint.task_port}", timeout=5).text.strip() == text
    except requests.ConnectionError:
        return False


def deploy_and_scale():
    assert client.ping() == b"pong" and client.get_info().name == "marathon"
    created = client.create_app("/shop/web", app(labels={"tier": "front"}))
    assert (created.instances, created.health_checks[0].grace_period_seconds) == (1, 300)
    finish({"deploymentId": created.deployments[0].id})
    until(lambda: serves("1"))
    [first] = running()
    until(lambda: seen("status_update_event", task_id=first, task_status="TASK_RUNNING"))
    until(lambda: seen("health_status_changed_event", task_id=first, alive=True))
    with raises(ConflictError, "already exists"):
        client.create_app("/shop/web", app())
    finish(client.scale_app("/shop/web", delta=1))
    read = client.get_app("/shop/web")
    assert (read.tasks_healthy, read.port_definitions[0].port) == (2, created.port_definitions[0].port)
    finish(client.update_app("/shop/web", read, minimal=False))
    assert first in running()
    assert [len(client.list_apps(label=f"tier=={tier}")) for tier in ("front", "back")] == [1, 0]


def upgrade():
    old, version = running(), client.get_app("/shop/web").version
    deployment = client.update_app("/shop/web", MarathonApp(env={"VERSION": "2"}))

    def is_done():
        state = client.get_app("/shop/web")
        assert state.tasks_healthy >= 2 and state.tasks_running + state.tasks_staged <= 3, state
        return not state.deployments

    until(is_done)
    finish(deployment)
    assert not old & running()
    until(lambda: serves("2"))
    assert client.list_versions("/shop/web")[:2] == [deployment["version"], version]
    assert client.get_version("/shop/web", version).env == {"VERSION": "1"}
    finish(client.rollback_app("/shop/web", version))
    until(lambda: serves("1"))


def failed_deployment():
    old = running()
    bad = client.update_app("/shop/web", MarathonApp(cmd="exit 3"))["deploymentId"]
    assert "status 3" in until(lambda: client.get_app("/shop/web").last_task_failure).message
    [deployment] = client.list_deployments()
    assert (deployment.id, deployment.current_actions[0].action) == (bad, "RestartApplication")
    with raises(ConflictError, "locked"):
        client.scale_app("/shop/web", 5)
    finish(client.delete_deployment(bad))
    assert seen("deployment_failed", id=bad) and running() == old


def kill():
    victim, survivor = running()
    assert client.kill_task("/shop/web", victim).id == victim
    until(lambda: seen("status_update_event", task_id=victim, task_status="TASK_KILLED"))
    until(lambda: client.get_app("/shop/web").tasks_healthy == 2)
    [replacement] = running() - {survivor}
    finish(client.kill_task("/shop/web", survivor, scale=True))
    assert running() == {replacement}
    finish(client.restart_app("/shop/web"))
    assert len(running() - {replacement}) == 1
    finish(client.delete_app("/shop/web"))
    with raises(NotFoundError, "does not exist"):
        client.get_app("/shop/web")


def constraints():
    client.create_app("elsewhere", app(constraints=[["rack", "LIKE", "rack-[1-3]"]]))
    client.create_app("unique", app(instances=2, constraints=[["hostname", "UNIQUE"]]))
    until(lambda: client.get_app("unique").tasks_healthy)
    assert [task.app_id for task in client.list_tasks()] == ["/unique"]
    for deployment in client.list_deployments():
        client.delete_deployment(deployment.id, force=True)
    finish(client.delete_group("/"))


def groups():
    with raises(MarathonHttpError, "cycle"):
        client.create_group(
            MarathonGroup(id="g", apps=[app(id="a", dependencies=["b"]), app(id="b", dependencies=["a"])])
        )
    back = MarathonGroup(id="back", apps=[app(id="db")])
    front = MarathonGroup(id="front", apps=[app(id="web")], dependencies=["../back"])
    finish(client.create_group(MarathonGroup(id="/product", groups=[front, back])))
    healthy = seen("health_status_changed_event", app_id="/product/back/db")[0]
    assert events.index(healthy) < events.index(seen("status_update_event", app_id="/product/front/web")[0])
    finish(client.scale_group("/product/front", 2))
    assert [group.apps[0].instances for group in client.get_group("/product").groups] == [1, 2]
    database = running("/product/back/db")
    finish(client.update_group("/product", MarathonGroup(groups=[back])))
    assert [app.id for app in client.list_apps()] == ["/product/back/db"]
    assert running("/product/back/db") == database
    finish(client.delete_group("/product"))


threading.Thread(target=follow, daemon=True).start()
until(lambda: seen("event_stream_attached"))
globals()[sys.argv[1]]()
