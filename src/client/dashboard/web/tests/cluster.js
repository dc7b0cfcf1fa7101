// The dashboard of a lab with the manager n1 and the workers n2 and n3, through a remote context.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";

import {
  act,
  compose,
  eventually,
  link,
  look,
  openTab,
  region,
  reveal,
  sh,
  shows,
  startBrowser,
  startUi,
} from "./support.js";

let ui, browser, page;

function onManager(script) {
  writeFileSync("script", script);
  return sh("orc lab exec n1 -- sh -e script");
}

const node = (name) => page.getByRole("article", { name: `Node ${name}` });
const tasks = (name, prefix) => node(name).locator("a.running").filter({ hasText: prefix });

before(async () => {
  // Lab nodes run no sshd, so this `ssh` runs the remote command on the node itself.
  mkdirSync("bin");
  writeFileSync(
    "bin/ssh",
    '#!/bin/sh\nwhile [ "$1" != n1 ]; do shift; done; shift\nexec orc lab exec n1 -- sh -c "$*"\n',
    { mode: 0o755 },
  );
  sh("orc context create lab --docker host=ssh://n1");
  // A busy machine may keep a node silent for a while.
  onManager("orc swarm update --dispatcher-heartbeat 10s");
  onManager(`${compose} up --cluster -d --wait`);
  ui = await startUi(["-c", "lab", "ui", "--no-open"], { PATH: `${process.cwd()}/bin:${process.env.PATH}` });
  browser = await startBrowser();
  page = await openTab(browser, ui.url);
});
after(() => (ui.stop(), browser.close()));
afterEach(() => assert.deepEqual(page.faults.splice(0), []));

test("the overview counts nodes and services, and explains a pod that cannot run", async () => {
  await shows(page, "3 nodes · 4 services · 4/4 running");
  onManager(`kubectl run picky --image=example/busybox:1 --overrides='{"spec":{"nodeSelector":{"disk":"ssd"}}}'`);
  await shows(region(page, "Needs attention"), "Unschedulable");
  await shows(region(page, "Projects"), / [KM]iB$/);
  await look(page, "cluster-overview");
  await link(page, "picky").click();
  await link(page, "Why").click();
  await shows(page, "would fit with label disk=ssd");
  await look(page, "pod-why");
  await link(page, "Events").click();
  await shows(page, "FailedScheduling");
  await act(page, "Remove", "picky");
});

test("a pod that is not ready does not count as running", async () => {
  const container = {
    name: "main",
    image: "example/busybox:1",
    args: ["sleep", "1d"],
    readinessProbe: { tcpSocket: { port: 80 } },
  };
  const spec = JSON.stringify({ spec: { containers: [container], terminationGracePeriodSeconds: 0 } });
  onManager(`kubectl run deaf --image=example/busybox:1 --overrides='${spec}'`);
  await page.goto(`${ui.origin}/resources/pods/default/deaf`);
  await link(page, "Logs, metrics and terminal").click();
  await shows(page, /^Not ready$/);
  onManager("kubectl delete pod deaf");
});

test("a stack has its graph, scales, and rolls back", async () => {
  await page.goto(`${ui.origin}/namespaces/shop`);
  await link(page, "api: Running").waitFor();
  assert.equal(await page.locator("path.depends").count(), 3);
  assert.equal(await link(page, "8080").getAttribute("href"), "http://n1:8080/");
  await act(page, "Scale", "api", 3);
  await shows(link(page, "api: Running"), "3/3 ready");
  await shows(region(page, "Routes"), "http://shop.localhost/");
  await look(page, "stack");
  onManager("orc service update -d --env-add RELEASE=two shop_web");
  await page.goto(`${ui.origin}/namespaces/shop?tab=revisions&service=web`);
  const changed = page.locator("ins").filter({ hasText: "value:" });
  await reveal(changed);
  await shows(changed, /^two$/);
  await act(page, "Roll back", "web to revision 1");
  assert.match(onManager("orc service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' shop_web"), /RELEASE=one/);
});

test("a project keeps its address, revisions and actions on the cluster", async () => {
  const file = "services: {app: {image: 'example/busybox:1', command: sleep 999, init: true, environment: [V]}}";
  for (const version of [1, 2]) onManager(`echo "${file}" | V=${version} orc compose -p blog -f - up --cluster --wait`);
  await page.goto(`${ui.origin}/projects/blog?tab=revisions`);
  await act(page, "Roll back", "blog to revision 1");
  await eventually(() => onManager("orc compose -p blog exec -T app env | grep -x V=1"));
  await act(page, "Stop", "project blog");
  await eventually(() => assert.equal(onManager("orc compose -p blog ps -q"), ""));
  onManager("orc compose -p blog down");
});

test("a scheduled service shows its next run", async () => {
  const file = "services: {my_job: {image: 'example/busybox:1', x-orc-schedule: '@every 330m'}}";
  onManager(`echo "${file}" | orc compose -p cron -f - up --cluster -d`);
  await page.goto(`${ui.origin}/projects/cron`);
  await shows(region(page, "Services"), "next run in 5h");
  onManager("orc compose -p cron down");
});

test("a stuck rollout of a Deployment is shown, and can be undone", async () => {
  onManager(`kubectl create deployment app --image=example/busybox:1 -- httpd -f
             kubectl rollout status deployment app
             kubectl patch deployment app -p '{"spec":{"template":{"spec":{"nodeSelector":{"disk":"ssd"}}}}}'`);
  onManager("orc volume standby --interval 1h shop_data");
  await eventually(() => onManager("orc volume ls --cluster | grep standby"));
  await link(page, "Cluster").click();
  await shows(page, "raft leader n1");
  await shows(region(page, "Volumes"), /standby, \w+ old/);
  await shows(region(page, "Volumes"), "shop_data");
  await shows(region(page, "Rollouts"), "0 of 1");
  await look(page, "cluster");
  await link(page, "default/app").click();
  await act(page, "Roll back", "app to revision 1");
  assert.equal(onManager("kubectl get deployment app -o jsonpath='{.spec.template.spec.nodeSelector}'"), "");
  await link(page, "Services").click();
  await act(page, "Remove", "app");
});

test("a pod on a worker has its terminal, logs and charts", async () => {
  onManager(`kubectl run far --image=example/busybox:1 --overrides='{"spec":{"nodeName":"n2","terminationGracePeriodSeconds":0}}' -- sleep 1d
             kubectl wait --for=condition=Ready pod/far`);
  await page.goto(`${ui.origin}/pods/default/far?tab=terminal`);
  await shows(page.locator(".xterm-rows"), "#");
  await page.keyboard.type("echo from $(hostname) >/proc/1/fd/1; exit\n");
  await shows(page, "The shell has exited");
  await page.getByRole("navigation", { name: "Views" }).getByText("Logs").click();
  await shows(page.getByRole("log"), "from far");
  await link(page, "Metrics").click();
  await shows(page.getByRole("figure").filter({ hasText: "Memory" }).locator("figcaption"), /[1-9].* [KM]iB/);
  onManager("kubectl delete pod far");
});

test("every kind is a live table and YAML, without the values of secrets", async () => {
  await link(page, "Kubernetes").click();
  await shows(page.getByRole("table"), "Running");
  await look(page, "resources");
  await page.getByLabel("Kind").selectOption("nodes.metrics.k8s.io");
  await link(page, "n3").waitFor();
  await page.getByLabel("Kind").selectOption("secrets");
  await shows(page.getByRole("main"), /No secrets|Type/);
  onManager(
    "kubectl create secret generic login --from-literal=a=hunter2 --dry-run=client -o yaml | kubectl apply -f -",
  );
  await link(page, "login").click();
  await shows(page, "a: <hidden>");
  await look(page, "resource-yaml");
  onManager(
    "kubectl create configmap app --from-literal=a='requirepass hunter2' --dry-run=client -o yaml | kubectl apply -f -",
  );
  await page.goto(`${ui.origin}/resources/configmaps/default/app`);
  await reveal(page);
  await shows(page, "a: requirepass hunter2");
  for (const path of [
    "api/v1/secrets",
    "api/v1/secrets?table=1&includeObject=Object",
    "api/v1/configmaps",
    "api/v1/pods",
    "apis/apps/v1/deployments",
  ]) {
    const response = await ui.api(`kube/${path}`);
    assert.equal(response.status, 200);
    assert.doesNotMatch(await response.text(), /hunter2|aHVudGVyMg/, path);
  }
});

test("tasks move when their node is drained or killed", async () => {
  onManager("orc swarm update --dispatcher-heartbeat 3s");
  onManager("orc service create --name spread --replicas 3 --init example/busybox:1 sleep 1d");
  await link(page, "Cluster").click();
  await tasks("n3", "spread").waitFor();
  sh("orc lab kill n3");
  await shows(node("n3"), "Down");
  const elsewhere = async () => (await tasks("n1", "spread").count()) + (await tasks("n2", "spread").count());
  await eventually(async () => assert.equal(await elsewhere(), 3));
  assert.equal(await tasks("n3", "spread").count(), 0);
  await look(page, "cluster-node-down");
  await page.getByRole("button", { name: "Drain n1" }).click();
  await shows(page.getByRole("dialog"), /volume shop_data .* stays on node n1/);
  await page.keyboard.press("Escape");
  await act(page, "Drain", "n2");
  await shows(node("n2"), "Drained");
  await eventually(async () => assert.equal(await tasks("n1", "spread").count(), 3));
});
