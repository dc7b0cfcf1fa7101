// The live copy of the daemon's and the cluster's objects. Each source lists once, then follows events.

import { ApiError, get, messageOf, persist, sleep, stream, within } from "./api";
import { podStatus } from "./status";
import * as T from "./types";

export const WORKLOADS = {
  Deployment: "apis/apps/v1/deployments",
  StatefulSet: "apis/apps/v1/statefulsets",
  DaemonSet: "apis/apps/v1/daemonsets",
  Job: "apis/batch/v1/jobs",
};
export type WorkloadKind = keyof typeof WORKLOADS;

const SAMPLE_INTERVAL_MS = 5000;
const RENDER_DELAY_MS = 100;
/** More changed containers than this are listed all at once, and only so many failures are diagnosed. */
const MAX_SINGLE_READS = 40;

export const store = {
  session: undefined as { readOnly: boolean; remoteHost: string | null } | undefined,
  isUnauthorized: false,
  hostname: "",
  membership: undefined as T.Membership | undefined,
  containers: new Map<string, T.Container>(),
  /** Of containers that may be failing, for the reason. */
  diagnoses: new Map<string, T.Diagnosis>(),
  /** The same for the tasks of services, by the UID of the pod. */
  taskDiagnoses: new Map<string, T.Diagnosis>(),
  routes: [] as T.Route[],
  /** `null` if the daemon is too old to report them. */
  problems: [] as T.Problem[] | null,
  pods: new Map<string, T.Pod>(),
  nodes: new Map<string, T.Node>(),
  services: new Map<string, T.KubeService>(),
  workloads: new Map(Object.keys(WORKLOADS).map((kind) => [kind as WorkloadKind, new Map<string, T.Workload>()])),
  managers: new Map<string, { isLeader: boolean }>(),
  nodeSamples: new Map<string, T.NodeSample>(),
  samples: new Map<string, T.Sample>(),
  /** The sources that have not delivered their first list or error. */
  loading: new Set(["membership", "containers"]),
  /** The last error of each source that is disconnected. */
  errors: new Map<string, string>(),
};

const listeners = new Set<() => void>();
let timer: number | undefined;

export function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

function changed(delay = RENDER_DELAY_MS): void {
  if (delay === 0) clearTimeout(timer);
  else if (timer !== undefined) return;
  timer = setTimeout(() => {
    timer = undefined;
    listeners.forEach((listener) => listener());
  }, delay);
}

function settle(source: string, error?: unknown): void {
  if (error === undefined) store.errors.delete(source);
  else store.errors.set(source, messageOf(error));
  if (error instanceof ApiError && error.status === 401) store.isUnauthorized = true;
  changed(store.loading.delete(source) && store.loading.size === 0 ? 0 : undefined);
}

function run(source: string, signal: AbortSignal, work: (signal: AbortSignal) => Promise<void>): void {
  persist(signal, work, (error) => settle(source, error));
}

export function isManager(): boolean {
  return store.membership?.is_manager === true;
}

/** Takes pairs of a key and a container's ID, and returns the failures by key. */
async function diagnose(containers: [string, string][]): Promise<Map<string, T.Diagnosis>> {
  const failures = new Map<string, T.Diagnosis>();
  const read = async ([key, container]: [string, string]): Promise<void> => {
    const diagnosis = await get<T.Diagnosis>("diagnosis", { container });
    if (diagnosis.failed) failures.set(key, diagnosis);
  };
  // A container may be gone by now.
  await Promise.allSettled(containers.slice(0, MAX_SINGLE_READS).map(read));
  return failures;
}

async function diagnoseTasks(): Promise<void> {
  const containers: [string, string][] = [];
  for (const pod of store.pods.values()) {
    if (!pod.metadata.labels?.[T.SWARM_SERVICE] || !["failing", "pending"].includes(podStatus(pod, false).health))
      continue;
    for (const { containerID } of pod.status?.containerStatuses ?? []) {
      const id = containerID?.split("//")[1];
      if (id) containers.push([pod.metadata.uid, id]);
    }
  }
  store.taskDiagnoses = await diagnose(containers);
}

async function readRoutes(): Promise<void> {
  // The page of the routes reports a daemon that has none.
  const report = await get<{ routes: T.Route[] }>("docker/orc/v1/routes", { local: 1 }).catch(() => undefined);
  store.routes = report?.routes ?? [];
}

async function readProblems(): Promise<void> {
  store.problems = await get<T.Problem[]>("docker/orc/v1/attention").catch((error: unknown) => {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  });
}

async function readContainers(ids?: string[]): Promise<void> {
  const filters = ids && JSON.stringify({ id: ids });
  const found = await get<T.Container[]>("docker/containers/json", { all: 1, filters, fields: T.CONTAINER_FIELDS });
  for (const id of ids ?? [...store.containers.keys()]) store.containers.delete(id);
  for (const container of found) store.containers.set(container.Id, container);
  settle("containers");
  const suspects = found.filter(
    (one) => !one.Labels?.[T.POD_NAME] && /^(Exited \([^0]|Restarting|Created)|unhealthy/.test(one.Status),
  );
  const diagnoses = await diagnose(suspects.map(({ Id }) => [Id, Id]));
  for (const id of ids ?? [...store.diagnoses.keys()]) store.diagnoses.delete(id);
  for (const [id, diagnosis] of diagnoses) store.diagnoses.set(id, diagnosis);
  changed();
}

async function followContainers(signal: AbortSignal): Promise<void> {
  const dirty = new Set<string>();
  let [isOpen, wake] = [false, (): void => {}];
  const query = { filters: JSON.stringify({ type: ["container"] }), fields: ["Action", "Actor.ID"] };
  const events = stream<{ Action: string; Actor: { ID: string } }>("docker/events", query, signal, (batch) => {
    for (const event of batch) if (!event.Action.startsWith("exec_")) dirty.add(event.Actor.ID);
    isOpen = true;
    wake();
  });
  const refresh = async (): Promise<void> => {
    while (!isOpen) await new Promise<void>((resolve) => (wake = resolve));
    await readContainers();
    while (!signal.aborted) {
      while (dirty.size === 0) await new Promise<void>((resolve) => (wake = resolve));
      await sleep(RENDER_DELAY_MS);
      const ids = [...dirty];
      dirty.clear();
      await readContainers(ids.length > MAX_SINGLE_READS ? undefined : ids);
    }
  };
  await Promise.race([events, refresh()]);
}

/** Keeps `objects` equal to a Kubernetes collection until the watch ends. */
export async function watch<O extends T.KubeObject>(
  path: string,
  options: { fields: string[]; fieldSelector?: string },
  objects: Map<string, O>,
  signal: AbortSignal,
  onChange: () => void,
): Promise<void> {
  const { fields, fieldSelector } = options;
  // Version 0 is the manager's own copy, which is there without a quorum.
  const list = await get<{ metadata: { resourceVersion: string }; items: O[] }>(`kube/${path}`, {
    fieldSelector,
    resourceVersion: 0,
    fields: ["metadata", ...within("items", fields)],
  });
  if (signal.aborted) return;
  objects.clear();
  for (const object of list.items) objects.set(object.metadata.uid, object);
  onChange();
  const { resourceVersion } = list.metadata;
  const query = { watch: 1, fieldSelector, resourceVersion, fields: ["type", ...within("object", fields)] };
  await stream<{ type: string; object: O }>(`kube/${path}`, query, signal, (events) => {
    for (const { type, object } of events) {
      if (type === "DELETED") objects.delete(object.metadata.uid);
      else if (type === "ADDED" || type === "MODIFIED") objects.set(object.metadata.uid, object);
    }
    if (events.length > 0) onChange();
  });
}

function followCluster(signal: AbortSignal): void {
  const follow = <O extends T.KubeObject>(path: string, fields: string[], objects: Map<string, O>): void => {
    store.loading.add(path);
    run(path, signal, (signal) => watch(path, { fields }, objects, signal, () => settle(path)));
    signal.addEventListener("abort", () => (objects.clear(), settle(path)));
  };
  follow("api/v1/pods", T.POD_FIELDS, store.pods);
  follow("api/v1/nodes", T.NODE_FIELDS, store.nodes);
  follow("api/v1/services", T.SERVICE_FIELDS, store.services);
  for (const [kind, objects] of store.workloads) follow(WORKLOADS[kind], T.WORKLOAD_FIELDS, objects);
}

/** Neither API has events for these: the host's cluster role, the raft leader, routes, problems, diagnoses and samples. */
function poll(source: string, read: () => Promise<void>): void {
  run(source, new AbortController().signal, async () => {
    for (;;) {
      await read();
      settle(source);
      do await sleep(SAMPLE_INTERVAL_MS);
      while (document.hidden);
    }
  });
}

async function readSamples(): Promise<void> {
  const { items } = await get<{ items: T.NodeSample[] }>("docker/orc/v1/resources");
  store.nodeSamples = new Map(items.map((item) => [item.node, item]));
  store.samples = new Map(items.flatMap((item) => Object.entries(item.containers)));
}

async function readManagers(): Promise<void> {
  const nodes = await get<T.SwarmNode[]>("docker/nodes", { fields: ["Description.Hostname", "ManagerStatus"] });
  const managers = nodes.filter((node) => node.ManagerStatus);
  store.managers = new Map(
    managers.map((node) => [node.Description.Hostname, { isLeader: !!node.ManagerStatus?.Leader }]),
  );
}

/** Calls `onRequested` once the first lists have been requested. */
export function start(onRequested: () => void): void {
  let cluster: AbortController | undefined;
  poll("membership", async () => {
    const [session, membership] = await Promise.all([
      get<typeof store.session>("session"),
      get<T.Membership & { node?: T.Membership }>("docker/orc/cluster"),
    ]);
    [store.session, store.membership] = [session, { ...membership.node, ...membership }];
    store.isUnauthorized = false;
    if (isManager() && !cluster) followCluster((cluster = new AbortController()).signal);
    if (!isManager()) cluster = void cluster?.abort();
    if (isManager())
      readManagers().then(
        () => settle("managers"),
        (error) => (store.managers.forEach((one) => (one.isLeader = false)), settle("managers", error)),
      );
    else settle("managers");
    onRequested();
  });
  run("containers", new AbortController().signal, followContainers);
  poll("routes", readRoutes);
  poll("problems", readProblems);
  poll("tasks", diagnoseTasks);
  poll("samples", async () => {
    await readSamples();
    store.hostname ||= (await get<{ Name: string }>("docker/info", { fields: ["Name"] })).Name;
  });
}
