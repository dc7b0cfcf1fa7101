"""What controllers do by the `kubernetes` package of Python: lists in pages, watches that go on where they
ended, and what becomes of both when the server has forgotten the past."""

from kubernetes import client, config, watch
from kubernetes.client import ApiException

config.load_kube_config()
core = client.CoreV1Api()
maps = core.list_namespaced_config_map


def create(name):
    metadata = client.V1ObjectMeta(name=name, labels={"set": "one"})
    body = client.V1ConfigMap(metadata=metadata, data={"name": name})
    return core.create_namespaced_config_map("default", body)


def refused(code, call, *args, **options):
    try:
        call(*args, **options)
    except ApiException as error:
        assert error.status == code, error
        return
    raise AssertionError(f"{code} was expected")


def names(items):
    return [item.metadata.name for item in items]


# A list in pages is one picture, whatever happens meanwhile.
wanted = [f"m{number:02}" for number in range(25)]
for name in wanted:
    create(name)
page = maps("default", limit=10, label_selector="set=one")
first, seen = page.metadata, names(page.items)
assert first.remaining_item_count in (15, None), first
core.delete_namespaced_config_map("m20", "default")
create("m099")
while page.metadata._continue:
    page = maps("default", limit=10, label_selector="set=one", _continue=page.metadata._continue)
    assert page.metadata.resource_version == first.resource_version
    seen += names(page.items)
assert seen == wanted, seen


def events(version, count, **options):
    """The next events behind a version."""
    found = []
    stream = watch.Watch()
    for event in stream.stream(maps, "default", resource_version=version, timeout_seconds=20, **options):
        found.append(event)
        if len(found) == count:
            stream.stop()
    return found


# A watch goes on behind any version that was seen, without a gap.
told = events(first.resource_version, 2)
assert [(event["type"], event["object"].metadata.name) for event in told] == [("DELETED", "m20"), ("ADDED", "m099")]
again = events(told[0]["object"].metadata.resource_version, 1)
assert again[0]["object"].metadata.name == "m099"

# A watch of which nothing is to be told hears that time goes on.
secrets = core.list_namespaced_secret
stream = watch.Watch()
latest = create("m100").metadata.resource_version
for event in stream.stream(secrets, "default", resource_version=first.resource_version, allow_watch_bookmarks=True, timeout_seconds=20):
    assert event["type"] == "BOOKMARK", event
    assert int(event["raw_object"]["metadata"]["resourceVersion"]) >= int(latest)
    break

# What is forgotten is gone: the client has to begin anew, or takes the rest of its list as it is now.
page = maps("default", limit=10)
for number in range(120):
    core.patch_namespaced_config_map("m00", "default", {"data": {"number": str(number)}})
refused(410, events, first.resource_version, 1)
refused(410, maps, "default", limit=10, resource_version=first.resource_version, resource_version_match="Exact")
refused(410, maps, "default", limit=10, _continue=page.metadata._continue)

# Who writes what is out of date is told so.
old = core.read_namespaced_config_map("m01", "default")
core.patch_namespaced_config_map("m01", "default", {"data": {"name": "new"}})
refused(409, core.replace_namespaced_config_map, "m01", "default", old)

core.delete_collection_namespaced_config_map("default", label_selector="set=one")
assert not maps("default", label_selector="set=one").items
print("all is well")
