// One view of Compose projects on the host and of namespaces on the cluster: projects, services and instances.

import { containerStatus, diagnosed, type Health, IDLE, nodeStatus, podStatus, SCHEDULED, type Status } from "./status";
import { isManager, store, type WorkloadKind } from "./store";
import * as T from "./types";

export interface Port {
  /** Empty for all addresses. */
  address: string;
  port: number;
  protocol: string;
}

/** A container of the host, or a pod. */
export interface Instance {
  id: string;
  name: string;
  /** Only a pod has one. */
  namespace?: string;
  href: string;
  node: string;
  image: string;
  created: number;
  restarts?: number;
  status: Status;
  containers: { name: string; id?: string }[];
  ports: Port[];
  service?: Service;
}

export interface Service {
  name: string;
  project: Project;
  /** A group has the instances that belong to no service. */
  kind: "Compose" | "Group" | WorkloadKind;
  swarmName?: string;
  desired: number;
  ready: number;
  status: Status;
  /** In a rollout: how many replicas of the new revision are ready. */
  rollout?: number;
  instances: Instance[];
  dependsOn: string[];
  networks: string[];
  ports: Port[];
}

export interface Project {
  /** Empty for the containers of no project. */
  name: string;
  title: string;
  isCluster: boolean;
  /** The name of the Compose project that `orc up` runs in this namespace. */
  composeName?: string;
  href: string;
  status: Status;
  services: Map<string, Service>;
}

export interface Machine {
  name: string;
  address?: string;
  status: Status;
  sample?: T.NodeSample;
  instances: Instance[];
}

export interface Problem {
  name: string;
  where: string;
  href: string;
  status: Status;
  /** How many instances of the service fail. */
  count: number;
}

export interface Model {
  projects: Project[];
  instances: Map<string, Instance>;
  machines: Machine[];
  problems: Problem[];
}

const SEVERITY: Health[] = ["failing", "pending", "running", "stopped"];
const collator = new Intl.Collator(undefined, { numeric: true });

/** Failing things first, then by name. */
export function bySeverity<I extends { name: string }>(items: Iterable<I>, health: (item: I) => Health): I[] {
  const rank = (item: I): number => SEVERITY.indexOf(health(item));
  return [...items].sort((a, b) => rank(a) - rank(b) || collator.compare(a.name, b.name));
}

function worst(statuses: Status[]): Health {
  return SEVERITY.find((health) => statuses.some((status) => status.health === health)) ?? "stopped";
}

function summary(health: Health): Status {
  return { health, text: { failing: "Failing", pending: "Starting", running: "Running", stopped: "Stopped" }[health] };
}

/** What starts by itself is not called stopped. */
function combined(statuses: Status[]): Status {
  const health = worst(statuses);
  const waiting = [IDLE, SCHEDULED].find((one) => health === "stopped" && statuses.includes(one));
  return waiting ?? summary(health);
}

export function instancesOf(project: Project): Instance[] {
  return [...project.services.values()].flatMap((service) => service.instances);
}

export function path(...segments: string[]): string {
  return segments.map((segment) => `/${encodeURIComponent(segment)}`).join("");
}

export function usage(instances: Instance[]): { cpu: number; memory: number } | undefined {
  const samples = instances.flatMap((one) => one.containers).flatMap(({ id }) => store.samples.get(id ?? "") ?? []);
  if (samples.length === 0) return undefined;
  return samples.reduce((sum, one) => ({ cpu: sum.cpu + one.cpu, memory: sum.memory + one.memory }), {
    cpu: 0,
    memory: 0,
  });
}

const list = (text: string | undefined): string[] => text?.split(",").filter(Boolean) ?? [];
const unique = <V>(values: V[], key: (value: V) => unknown = (value) => value): V[] => [
  ...new Map(values.map((value) => [key(value), value])).values(),
];
const uniquePorts = (ports: Port[]): Port[] => unique(ports, (one) => `${one.port}/${one.protocol}`);

function instancePath({ cluster, project }: T.Problem, name: string): string {
  return cluster && isManager() ? path("pods", project, name) : path("containers", name);
}

/** The failures that the state of a running instance does not show, by the instance's path. */
function hiddenFailures(): Map<string, Status> {
  const found = new Map<string, Status>();
  for (const problem of store.problems ?? []) {
    if (!["CrashLoop", "PortRefused", "NotReady"].includes(problem.status)) continue;
    for (const name of [problem.instance, ...(problem.other_instances ?? [])]) {
      found.set(instancePath(problem, name), { health: "failing", text: problem.status, reason: problem.reason });
    }
  }
  return found;
}

class Builder {
  readonly projects = new Map<string, Project>();
  readonly instances = new Map<string, Instance>();
  /** The services of the pods so far, by namespace and owner. */
  private readonly owners = new Map<string, Service>();
  private readonly hidden = hiddenFailures();

  service(isCluster: boolean, projectName: string, kind: Service["kind"], name: string): Service {
    const href = isCluster
      ? path("namespaces", projectName)
      : projectName
        ? path("projects", projectName)
        : "/containers";
    const project = this.projects.get(href) ?? {
      name: projectName,
      isCluster,
      href,
      title: projectName || "Standalone containers",
      status: summary("stopped"),
      services: new Map<string, Service>(),
    };
    this.projects.set(href, project);
    const status: Status = { health: "stopped", text: "" };
    const service = project.services.get(`${kind}/${name}`) ?? {
      name,
      project,
      kind,
      status,
      desired: 0,
      ready: 0,
      instances: [],
      dependsOn: [],
      networks: [],
      ports: [],
    };
    project.services.set(`${kind}/${name}`, service);
    return service;
  }

  add(service: Service, instance: Instance): void {
    if (["running", "pending"].includes(instance.status.health)) {
      instance.status = this.hidden.get(instance.href) ?? instance.status;
    }
    instance.service = service;
    service.instances.push(instance);
    service.ready += Number(instance.status.health === "running");
    this.instances.set(instance.href, instance);
  }

  container(container: T.Container): void {
    const labels = container.Labels ?? {};
    const isService = labels[T.PROJECT] && labels[T.SERVICE] && labels["com.docker.compose.oneoff"] !== "True";
    const service = this.service(
      false,
      labels[T.PROJECT] ?? "",
      isService ? "Compose" : "Group",
      (isService && labels[T.SERVICE]) || "containers",
    );
    const name = container.Names[0]?.slice(1) ?? container.Id;
    const isIdle =
      container.State === "exited" &&
      store.routes.some(
        (route) => route.name === `${service.project.name}/${service.name}` && route.notes.includes("idle"),
      );
    const published = container.Ports.flatMap(({ IP = "", PublicPort, Type }) =>
      PublicPort ? [{ address: ["0.0.0.0", "::"].includes(IP) ? "" : IP, port: PublicPort, protocol: Type }] : [],
    );
    this.add(service, {
      id: container.Id,
      name,
      href: path("containers", name),
      node: store.membership?.name ?? "",
      image: container.Image,
      created: container.Created * 1000,
      status: isIdle ? IDLE : diagnosed(containerStatus(container), store.diagnoses.get(container.Id)),
      containers: [{ name, id: container.Id }],
      ports: uniquePorts(published),
    });
    service.desired++;
    if (!isService) return;
    service.dependsOn = list(labels["com.docker.compose.depends_on"]).map((entry) => entry.split(":")[0] ?? "");
    service.networks = unique([...service.networks, ...Object.keys(container.NetworkSettings.Networks ?? {})]);
    service.ports = uniquePorts([...service.ports, ...published]);
  }

  workload(kind: WorkloadKind, { metadata, spec, status = {} }: T.Workload, services: T.KubeService[]): void {
    const namespace = metadata.namespace ?? "";
    const service = this.service(true, namespace, kind, metadata.name);
    const template = spec.template.metadata;
    service.swarmName = metadata.labels?.[T.SWARM_SERVICE];
    if (metadata.labels?.[T.IS_COMPOSE]) service.project.composeName = metadata.labels[T.STACK];
    service.desired =
      (kind === "DaemonSet" ? status.desiredNumberScheduled : kind === "Job" ? spec.completions : spec.replicas) ?? 1;
    service.dependsOn = list(template?.annotations?.["orc.dev/after"]).map((entry) => entry.split(":")[0] ?? "");
    for (const { metadata, spec } of services) {
      const selector = Object.entries(spec.selector ?? {});
      if (selector.length === 0 || selector.some(([key, value]) => template?.labels?.[key] !== value)) continue;
      service.networks = unique([...service.networks, ...list(metadata.annotations?.["orc.dev/networks"])]);
      for (const { port, nodePort, protocol } of spec.ports ?? []) {
        const published = spec.type === "LoadBalancer" ? port : nodePort;
        if (published) service.ports.push({ address: "", port: published, protocol: protocol.toLowerCase() });
      }
    }
    const updated = status.updatedReplicas ?? status.updatedNumberScheduled ?? 0;
    if (kind !== "Job" && (updated < service.desired || (status.replicas ?? 0) > service.desired)) {
      const old = (status.replicas ?? service.desired) - updated;
      service.rollout = Math.min(updated, Math.max(0, (status.readyReplicas ?? status.numberReady ?? 0) - old));
    }
    const failure = status.conditions?.find(
      ({ type, status }) =>
        status === (type === "Progressing" ? "False" : "True") &&
        ["Progressing", "ReplicaFailure", "Failed"].includes(type),
    );
    if (failure) service.status = { health: "failing", text: failure.reason ?? failure.type, reason: failure.message };
    else if (status.conditions?.some((one) => one.type === "Complete" && one.status === "True"))
      service.status.text = "Completed";
    else if (metadata.annotations?.[T.IDLE_REPLICAS]) service.status = IDLE;
    else if (metadata.annotations?.[T.SCHEDULE] && service.desired > 0) service.status = SCHEDULED;
  }

  pod(pod: T.Pod, down: Set<string>): void {
    const { metadata, spec, status } = pod;
    const namespace = metadata.namespace ?? "";
    const owner = metadata.ownerReferences?.[0];
    const hash = metadata.labels?.["pod-template-hash"];
    const key =
      owner?.kind === "ReplicaSet" && hash
        ? `Deployment/${owner.name.slice(0, -hash.length - 1)}`
        : `${owner?.kind}/${owner?.name}`;
    const id = `${namespace}/${key}`;
    const service =
      this.owners.get(id) ??
      this.projects.get(path("namespaces", namespace))?.services.get(key) ??
      this.service(true, namespace, "Group", "pods");
    this.owners.set(id, service);
    service.desired += Number(service.kind === "Group");
    const statuses = status?.containerStatuses ?? [];
    const idOf = (name: string): string | undefined =>
      statuses.find((one) => one.name === name)?.containerID?.split("//")[1];
    this.add(service, {
      id: metadata.uid,
      name: metadata.name,
      namespace,
      href: path("pods", namespace, metadata.name),
      node: spec.nodeName ?? "",
      image: spec.containers[0]?.image ?? "",
      created: Date.parse(metadata.creationTimestamp),
      restarts: statuses.reduce((sum, one) => sum + one.restartCount, 0),
      status: diagnosed(podStatus(pod, down.has(spec.nodeName ?? "")), store.taskDiagnoses.get(metadata.uid)),
      containers: spec.containers.map(({ name }) => ({ name, id: idOf(name) })),
      ports: service.ports,
    });
  }
}

/** A failed pod that has been replaced, or that a finished Job retried, is history and not a problem. */
function failures(service: Service): Instance[] {
  if (service.status === SCHEDULED) {
    const latest = service.instances.toSorted((a, b) => b.created - a.created).slice(0, service.desired);
    return latest.filter((one) => one.status.health === "failing");
  }
  const hasRecovered =
    service.project.isCluster &&
    service.kind !== "Group" &&
    (service.ready >= service.desired || service.status.text === "Completed");
  const isHistory = (one: Instance): boolean => hasRecovered && store.pods.get(one.id)?.status?.phase === "Failed";
  return service.instances.filter((one) => one.status.health === "failing" && !isHistory(one));
}

function serviceStatus(service: Service): Status {
  const failed = failures(service)[0];
  if (failed || service.status.text) return failed?.status ?? service.status;
  if (service.rollout !== undefined) return { health: "pending", text: "Updating" };
  const isStarting =
    service.project.isCluster && service.kind !== "Group" && service.kind !== "Job" && service.ready < service.desired;
  return isStarting
    ? summary("pending")
    : combined(service.instances.map((one) => one.status).filter((one) => one.health !== "failing"));
}

/** The daemon decides what needs attention. The page adds links, and reasons that quote a container's output. */
function linked(problem: T.Problem, instances: Map<string, Instance>): Problem {
  const { kind, project, count } = problem;
  const instance = instances.get(instancePath(problem, problem.instance));
  const pages: Record<string, string> = {
    node: "/cluster",
    route: "/routes",
    certificate: "/routes",
    backup: "/storage",
    source: `${path(problem.cluster ? "namespaces" : "projects", problem.name)}?tab=source`,
    volume: "/cluster",
    failover: "/cluster",
    service: path(problem.cluster ? "namespaces" : "projects", project),
  };
  return {
    name: instance?.name ?? problem.name,
    where: project || kind,
    href: instance?.href ?? pages[kind] ?? "/",
    status: { health: "failing", text: problem.status, reason: instance?.status.reason ?? problem.reason },
    count,
  };
}

export function build(): Model {
  const builder = new Builder();
  const nodes = [...store.nodes.values()].map((node) => ({ node, status: nodeStatus(node) }));
  const down = new Set(nodes.filter(({ status }) => status.text === "Down").map(({ node }) => node.metadata.name));
  for (const container of store.containers.values()) {
    // On a manager, a pod's containers are shown as the pod.
    if (!isManager() || !container.Labels?.[T.POD_NAME]) builder.container(container);
  }
  const services = Map.groupBy(store.services.values(), (one) => one.metadata.namespace);
  for (const [kind, workloads] of store.workloads) {
    for (const one of workloads.values()) builder.workload(kind, one, services.get(one.metadata.namespace) ?? []);
  }
  for (const pod of store.pods.values()) builder.pod(pod, down);

  for (const project of builder.projects.values()) {
    const all = [...project.services.values()];
    for (const service of all) {
      service.status = serviceStatus(service);
    }
    project.status = combined(all.map((service) => service.status));
  }
  const placed = Map.groupBy(builder.instances.values(), (one) => one.node);
  const machines: Machine[] = nodes.map(({ node: { metadata, status: details }, status }) => ({
    name: metadata.name,
    address: details?.addresses?.find((one) => one.type === "InternalIP")?.address,
    status,
    sample: store.nodeSamples.get(metadata.name),
    instances: placed.get(metadata.name) ?? [],
  }));
  if (!isManager()) {
    const { name = "", error } = store.membership ?? {};
    const status: Status = error
      ? { health: "failing", text: "Disconnected", reason: error }
      : { health: "running", text: "Ready" };
    machines.push({
      name: name || store.hostname,
      status,
      sample: store.nodeSamples.get(name),
      instances: [...builder.instances.values()],
    });
  }
  return {
    projects: bySeverity(builder.projects.values(), (project) => project.status.health),
    instances: builder.instances,
    machines: bySeverity(machines, ({ status }) => (status.health === "failing" ? "failing" : "running")),
    problems: (store.problems ?? []).map((problem) => linked(problem, builder.instances)),
  };
}
