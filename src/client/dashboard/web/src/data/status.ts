// The health of a container, a pod or a node, and the reason if it is failing.

import type { Container, ContainerState, Diagnosis, Node, Pod, Route } from "./types";

export type Health = "failing" | "pending" | "running" | "stopped";

export interface Status {
  health: Health;
  text: string;
  reason?: string;
}

/** SIGINT, SIGKILL and SIGTERM: what a stopped container exits with. */
const STOP_CODES = [130, 137, 143];

function exitReason(code: number): string {
  const hints: Record<number, string> = {
    126: "command not executable",
    127: "command not found",
    139: "segmentation fault",
  };
  return `Exited with code ${code}${hints[code] ? ` (${hints[code]})` : ""}`;
}

export const IDLE: Status = { health: "stopped", text: "Idle" };
export const SCHEDULED: Status = { health: "stopped", text: "Scheduled" };

export function containerStatus({ State, Status }: Container): Status {
  const code = Number(/\((\d+)\)/.exec(Status)?.[1] ?? 0);
  if (State === "restarting") return { health: "failing", text: "Restarting" };
  if (State === "paused") return { health: "stopped", text: "Paused" };
  if (State === "running") {
    if (Status.includes("(unhealthy)")) return { health: "failing", text: "Unhealthy" };
    if (Status.includes("starting")) return { health: "pending", text: "Starting" };
    return { health: "running", text: Status.includes("(healthy)") ? "Healthy" : "Running" };
  }
  const text = State === "exited" ? `Exited (${code})` : State === "created" ? "Created" : "Removing";
  if (code !== 0 && !STOP_CODES.includes(code)) return { health: "failing", text };
  return Status.includes("next run") ? SCHEDULED : { health: "stopped", text };
}

/** Adds the reason of a failure. A diagnosis can be older than the status, so it does not count for what runs. */
export function diagnosed(status: Status, diagnosis?: Diagnosis): Status {
  if (!diagnosis?.failed || status.health === "running") return status;
  return { ...status, health: "failing", reason: diagnosis.summary.replace(/^./, (first) => first.toUpperCase()) };
}

export function routeProblems({ errors, refusals = [] }: Route): string[] {
  return [...errors, ...refusals];
}

function terminationReason(ended: ContainerState["terminated"]): string | undefined {
  if (!ended) return undefined;
  const reason = ended.reason === "OOMKilled" ? "Killed for running out of memory" : exitReason(ended.exitCode);
  return ended.message ? `${reason}: ${ended.message.trim()}` : reason;
}

export function podStatus({ metadata, status = {} }: Pod, isNodeDown: boolean): Status {
  if (status.phase === "Succeeded") return { health: "stopped", text: "Completed" };
  if (isNodeDown && status.phase !== "Failed") {
    return { health: metadata.deletionTimestamp ? "stopped" : "failing", text: "Unknown", reason: "Its node is down" };
  }
  if (metadata.deletionTimestamp) return { health: "stopped", text: "Terminating" };
  for (const { state = {}, lastState } of [
    ...(status.initContainerStatuses ?? []),
    ...(status.containerStatuses ?? []),
  ]) {
    const waiting = state.waiting?.reason;
    if (waiting && waiting !== "ContainerCreating" && waiting !== "PodInitializing") {
      const crash = waiting === "CrashLoopBackOff" ? terminationReason(lastState?.terminated) : undefined;
      return { health: "failing", text: waiting, reason: crash ?? state.waiting?.message };
    }
    if (state.terminated?.exitCode) {
      return {
        health: "failing",
        text: status.reason ?? state.terminated.reason ?? "Error",
        reason: status.message ?? terminationReason(state.terminated),
      };
    }
  }
  if (status.phase === "Failed") return { health: "failing", text: status.reason ?? "Failed", reason: status.message };
  const unmet = (reasons: RegExp): { message?: string } | undefined =>
    status.conditions?.find(({ reason }) => reason && reasons.test(reason));
  const unschedulable = unmet(/^Unschedulable$/);
  if (unschedulable) return { health: "failing", text: "Unschedulable", reason: unschedulable.message };
  if (status.phase !== "Running") return { health: "pending", text: "Pending", reason: unmet(/./)?.message };
  const unready = unmet(/NotReady$/);
  return unready
    ? { health: "pending", text: "Not ready", reason: unready.message }
    : { health: "running", text: "Running" };
}

export function nodeStatus(node: Node): Status {
  const conditions = node.status?.conditions ?? [];
  const ready = conditions.find((one) => one.type === "Ready");
  if (!ready) return { health: "pending", text: "Joining" };
  if (ready.status !== "True") return { health: "failing", text: "Down", reason: ready.message };
  const problem = conditions.find((one) => one !== ready && one.status === "True");
  if (problem) return { health: "failing", text: problem.type, reason: problem.message };
  if (node.spec?.taints?.some((taint) => taint.key === "orc.dev/drained"))
    return { health: "stopped", text: "Drained" };
  return node.spec?.unschedulable ? { health: "stopped", text: "Cordoned" } : { health: "running", text: "Ready" };
}
