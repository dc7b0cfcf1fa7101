// The parts of the APIs' objects that the page uses, each with the fields to request.

import { within } from "./api";

export type Labels = Record<string, string | undefined>;

export const PROJECT = "com.docker.compose.project";
export const SERVICE = "com.docker.compose.service";
export const SWARM_SERVICE = "com.docker.swarm.service.name";
export const STACK = "com.docker.stack.namespace";
export const IS_COMPOSE = "orc.dev/compose";
export const POD_NAME = "io.kubernetes.pod.name";

const key = (name: string): string => name.replaceAll(".", "\\.");

export interface Container {
  Id: string;
  Names: string[];
  Image: string;
  Created: number;
  State: string;
  Status: string;
  Labels: Labels | null;
  Ports: { IP?: string; PublicPort?: number; PrivatePort: number; Type: string }[];
  NetworkSettings: { Networks: Record<string, unknown> | null };
  Mounts: { Name?: string }[];
}

export const CONTAINER_FIELDS = [
  ..."Id Names Image Created State Status Ports Mounts.Name NetworkSettings.Networks".split(" "),
  ...within(
    "Labels",
    [PROJECT, SERVICE, POD_NAME, "com.docker.compose.depends_on", "com.docker.compose.oneoff"].map(key),
  ),
];

/** Why a container is in its state, as `orc why` and `up --wait` say it. */
export interface Diagnosis {
  failed: boolean;
  /** One line that continues the container's name. */
  summary: string;
  text: string;
}

export interface Route {
  cluster: boolean;
  name: string;
  urls: string[];
  ready: number;
  notes: string[];
  errors: string[];
  /** A sentence for each port that refuses connections. */
  refusals?: string[];
  traffic: { requests: number; errors: number };
  /** The 50th, 95th and 99th, in seconds. */
  percentiles: (number | null)[];
}

export interface Problem {
  kind: string;
  project: string;
  name: string;
  status: string;
  reason: string;
  instance: string;
  other_instances?: string[];
  count: number;
  cluster: boolean;
}

export interface Metadata {
  name: string;
  namespace?: string;
  uid: string;
  generation?: number;
  creationTimestamp: string;
  deletionTimestamp?: string;
  labels?: Labels;
  annotations?: Labels;
  ownerReferences?: { kind: string; name: string }[];
}

export interface KubeObject {
  metadata: Metadata;
}

const METADATA = within("metadata", ["name", "namespace", "uid", "creationTimestamp"]);
const CONDITIONS = within("status.conditions", ["type", "status", "reason", "message"]);

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
}

export interface ContainerState {
  waiting?: { reason?: string; message?: string };
  terminated?: { exitCode: number; reason?: string; message?: string };
}

export interface ContainerStatus {
  name: string;
  containerID?: string;
  restartCount: number;
  state?: ContainerState;
  lastState?: ContainerState;
}

export interface Pod extends KubeObject {
  spec: { nodeName?: string; containers: { name: string; image: string }[] };
  status?: {
    phase?: string;
    reason?: string;
    message?: string;
    /** Only one that is not met has a reason. */
    conditions?: Pick<Condition, "reason" | "message">[];
    containerStatuses?: ContainerStatus[];
    initContainerStatuses?: ContainerStatus[];
  };
}

const STATUS = "name containerID restartCount state.waiting state.terminated lastState.terminated".split(" ");
export const POD_FIELDS = [
  ...METADATA,
  `metadata.labels.${key(SWARM_SERVICE)}`,
  ...within("metadata", [
    "deletionTimestamp",
    "ownerReferences.kind",
    "ownerReferences.name",
    "labels.pod-template-hash",
  ]),
  ...within("spec", ["nodeName", "containers.name", "containers.image"]),
  ...within("status", [
    "phase",
    "reason",
    "message",
    ...within("containerStatuses", STATUS),
    ...within("initContainerStatuses", STATUS),
  ]),
  ...within("status.conditions", ["reason", "message"]),
];

export interface Workload extends KubeObject {
  spec: { replicas?: number; completions?: number; template: { metadata?: Partial<Metadata> } };
  status?: {
    replicas?: number;
    updatedReplicas?: number;
    readyReplicas?: number;
    numberReady?: number;
    desiredNumberScheduled?: number;
    updatedNumberScheduled?: number;
    conditions?: Condition[];
  };
}

export const IDLE_REPLICAS = "orc.dev/idle-replicas";
export const SCHEDULE = "orc.dev/schedule";

export const WORKLOAD_FIELDS = [
  ...METADATA,
  ...within("metadata.annotations", [key(IDLE_REPLICAS), key(SCHEDULE)]),
  "metadata.generation",
  ...within("metadata.labels", [SWARM_SERVICE, STACK, IS_COMPOSE].map(key)),
  ...within("spec", [
    "replicas",
    "completions",
    "template.metadata.labels",
    `template.metadata.annotations.${key("orc.dev/after")}`,
  ]),
  "status",
];

export interface KubeService extends KubeObject {
  spec: { type?: string; selector?: Labels; ports?: { port: number; nodePort?: number; protocol: string }[] };
}

export const SERVICE_FIELDS = [
  ...METADATA,
  `metadata.annotations.${key("orc.dev/networks")}`,
  ...within("spec", ["type", "selector", "ports"]),
];

export interface Node extends KubeObject {
  spec?: { unschedulable?: boolean; taints?: { key: string }[] };
  status?: { conditions?: Condition[]; addresses?: { type: string; address: string }[] };
}

export const NODE_FIELDS = [...METADATA, ...CONDITIONS, "spec.unschedulable", "spec.taints.key", "status.addresses"];

export interface SwarmNode {
  Description: { Hostname: string };
  ManagerStatus?: { Leader?: boolean };
}

export interface Sample {
  time: number;
  cpu: number;
  memory: number;
  network: [number, number];
  disk: [number, number];
}

export interface NodeSample {
  node: string;
  cpus: number;
  memory: number;
  host: Sample;
  containers: Record<string, Sample>;
  /** An older node lacks these. */
  memoryLimits?: Record<string, number>;
  disk?: { size: number; available: number } | null;
}

export interface Membership {
  state: "inactive" | "active" | "error";
  name?: string;
  is_manager?: boolean;
  error?: string;
}
