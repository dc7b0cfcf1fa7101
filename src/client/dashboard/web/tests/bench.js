// One part of `bench dashboard`, on a host of its own.

import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { setTimeout as sleep } from "node:timers/promises";

import { sh, startBrowser, startUi } from "./support.js";

const ROUNDS = 7;
const SAMPLING_SECONDS = 60;
const AT_ONCE = 32;

/** Prints a line for `benches/report.sh`. */
function figure(title, value, unit, target, details) {
  console.log(["figure", `dashboard: ${title}`, value, unit, target, details].join(" | "));
}

function runContainers(count) {
  // Ten projects of ten services each.
  const labels = "-l com.docker.compose.project=p$(($0 % 10)) -l com.docker.compose.service=s$(($0 / 10 % 10))";
  sh(`seq ${count} | xargs -P 2 -n 1 sh -c 'orc run -d ${labels} example/busybox:1 sleep 1d' >/dev/null`);
}

/** Pods that no node runs, with the status of running ones, in 20 namespaces. */
async function createPods(count) {
  sh("orc swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:2377; orc kube config >kubeconfig");
  const config = JSON.parse(sh("kubectl --kubeconfig kubeconfig config view --raw -o json"));
  const [{ cluster }, { user }] = [config.clusters[0], config.users[0]];
  const pem = (text) => Buffer.from(text, "base64");
  const agent = new Agent({
    keepAlive: true,
    ca: pem(cluster["certificate-authority-data"]),
    cert: pem(user["client-certificate-data"]),
    key: pem(user["client-key-data"]),
  });
  const call = (method, path, body) =>
    new Promise((resolve, reject) => {
      const headers = { "Content-Type": method === "PATCH" ? "application/merge-patch+json" : "application/json" };
      const check = (response) =>
        response.resume().statusCode < 300 ? resolve() : reject(new Error(`${method} ${path}: ${response.statusCode}`));
      request(`${cluster.server}/api/v1/${path}`, { method, agent, headers }, check)
        .on("error", reject)
        .end(JSON.stringify(body));
    });
  for (let number = 0; number < 20; number++)
    await call("POST", "namespaces", { metadata: { name: `team-${number}` } });
  const [image, time] = ["example/busybox:1", new Date().toISOString().replace(/\.\d+/, "")];
  const types = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];
  const conditions = types.map((type) => ({ type, status: "True", lastTransitionTime: time }));
  let next = 0;
  const create = async () => {
    for (let number = next++; number < count; number = next++) {
      const [name, pods] = [`web-${number}`, `namespaces/team-${number % 20}/pods`];
      await call("POST", pods, {
        metadata: { name, labels: { app: "web" } },
        spec: { schedulerName: "none", containers: [{ name: "web", image }] },
      });
      const id = String(number).padStart(64, "a");
      const container = {
        name: "web",
        image,
        imageID: `sha256:${id}`,
        containerID: `orc://${id}`,
        ready: true,
        restartCount: 0,
        state: { running: { startedAt: time } },
      };
      await call("PATCH", `${pods}/${name}/status`, {
        status: { phase: "Running", conditions, containerStatuses: [container] },
      });
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, create));
  agent.destroy();
}

/** From the start of the navigation until the complete overview is painted, with a new `orc ui` and an empty cache. */
async function timeOverview(count, noun) {
  const browser = await startBrowser();
  const times = [];
  for (let round = 0; round < ROUNDS; round++) {
    const [ui, page] = [await startUi(["ui", "--no-open"]), await browser.newPage()];
    await sleep(1000);
    await page.goto(ui.url, { waitUntil: "commit" });
    const total = count.toLocaleString("en-US");
    const painted = await page.waitForFunction(
      (text) => document.body?.textContent.includes(text) && performance.now(),
      `${total}/${total} running`,
    );
    times.push(Math.round(await painted.jsonValue()));
    await page.context().close();
    ui.stop();
  }
  await browser.close();
  times.sort((a, b) => a - b);
  figure(`overview with ${count} ${noun}`, times[ROUNDS >> 1], "ms", "<= 1000", `${times[0]} to ${times.at(-1)} ms`);
}

/** All CPU time of the daemon, in percent of a core. */
async function daemonLoad(everyFiveSeconds) {
  const stat = `/proc/${readFileSync(`${process.env.ORC_RUN_ROOT}/orc.lock`, "utf8").trim()}/stat`;
  const ticks = () =>
    readFileSync(stat, "utf8")
      .split(") ")[1]
      .split(" ")
      .slice(11, 13)
      .reduce((sum, one) => sum + Number(one), 0);
  const before = ticks();
  for (let second = 0; second < SAMPLING_SECONDS; second += 5) await Promise.all([sleep(5000), everyFiveSeconds()]);
  return ((ticks() - before) / SAMPLING_SECONDS).toFixed(2);
}

const parts = {
  async sampling() {
    runContainers(100);
    const ui = await startUi(["ui", "--no-open"]);
    const [alone, polled] = [await daemonLoad(() => {}), await daemonLoad(() => ui.api("docker/orc/v1/resources"))];
    ui.stop();
    figure("sampling 100 containers", polled, "% of a core", "<= 1", `${alone} % with no dashboard open`);
  },
  async containers() {
    runContainers(1000);
    await timeOverview(1000, "containers");
  },
  async pods() {
    await createPods(10_000);
    await timeOverview(10_000, "pods");
  },
};
await parts[process.argv[2]]();
