// The tables of services, instances and nodes, with their actions.

import type { VNode } from "preact";

import { bySeverity, type Instance, type Machine, type Service, usage } from "../data/model";
import { isManager, store } from "../data/store";
import * as format from "../format";
import { Action } from "./actions";
import { Badge, type Column, Meter, Ports, Table } from "./basics";
import { Readiness } from "./readiness";

export function usageColumns<T>(instances: (row: T) => Instance[]): Column<T>[] {
  const cell = (text: (used: { cpu: number; memory: number }) => string) => (row: T) => {
    const used = usage(instances(row));
    return used ? text(used) : "–";
  };
  return [
    ["CPU", cell((used) => format.cpu(used.cpu)), "number wide"],
    ["Memory", cell((used) => format.bytes(used.memory)), "number wide"],
  ];
}

export function ContainerActions({
  subject,
  instances,
  only,
}: {
  subject: string;
  instances: Instance[];
  only?: string[];
}): VNode {
  const having = (...states: string[]): string[] =>
    instances.map(({ id }) => id).filter((id) => states.includes(store.containers.get(id)?.State ?? ""));
  const button = (verb: string, ids: string[], warning?: string): VNode | false =>
    ids.length > 0 &&
    only?.includes(verb) !== false && (
      <Action
        verb={verb}
        subject={subject}
        action={{ on: "containers", verb: verb.toLowerCase(), ids }}
        warning={warning}
      />
    );
  const count = format.plural(instances.length, "container");
  return (
    <>
      {button("Start", having("created", "exited"))}
      {button("Unpause", having("paused"))}
      {button("Restart", having("running"), "Open connections are dropped.")}
      {button("Stop", having("running", "restarting", "paused"), "It stays stopped until you start it again.")}
      {button(
        "Remove",
        instances.map(({ id }) => id),
        `This stops and deletes ${count}, with logs and all files outside volumes.`,
      )}
    </>
  );
}

export function InstanceActions({ instance }: { instance: Instance }): VNode {
  const { name, namespace, service } = instance;
  if (namespace === undefined) return <ContainerActions subject={name} instances={[instance]} />;
  const warning =
    service?.kind === "Group" ? "The pod is deleted." : `The pod is deleted, and ${service?.name} creates a new one.`;
  return (
    <Action
      verb="Remove"
      subject={name}
      action={{ on: "object", kind: "Pod", namespace, name, verb: "remove" }}
      warning={warning}
    />
  );
}

/** The start of an action on a cluster service. */
export function target({ swarmName, kind, name, project }: Service): object {
  return swarmName ? { on: "service", name: swarmName } : { on: "object", kind, namespace: project.name, name };
}

/** The jobs of the `compose` commands, which know about a project's source, its revisions and the order of its services. */
export function projectAction(name: string, verb: string, service?: string, warning?: string): VNode {
  return (
    <Action
      verb={verb}
      subject={service ?? `project ${name}`}
      action={{ on: "project", name, verb: verb.toLowerCase(), services: service ? [service] : [] }}
      warning={warning}
    />
  );
}

export const WARNINGS = {
  restart: "Open connections are dropped.",
  stop: "It stays stopped until you start it again. A Git source is paused.",
  remove: "This deletes its containers, with logs and all files outside volumes. A Git source is paused.",
};

export function ScaleService(props: { project: string; service: string; replicas: number }): VNode {
  const { project: name, service, replicas } = props;
  return (
    <Action
      verb="Scale"
      subject={service}
      replicas={replicas}
      action={{ on: "project", name, verb: "scale", service }}
    />
  );
}

function ServiceActions({ service }: { service: Service }): VNode {
  const { name, kind, desired, project, swarmName, instances } = service;
  const owner = kind === "Compose" ? project.name : project.composeName;
  if (owner && (kind === "Compose" || swarmName?.startsWith(`${owner}_`))) {
    const key = swarmName?.slice(owner.length + 1) ?? name;
    const isStopped = ({ status }: Instance): boolean => ["stopped", "failing"].includes(status.health);
    const isActive = instances.some(({ status }) => status.health !== "stopped");
    return (
      <>
        {["Compose", "Deployment"].includes(kind) && <ScaleService project={owner} service={key} replicas={desired} />}
        {(!isActive || instances.some(isStopped)) && projectAction(owner, "Start", key)}
        <ContainerActions subject={name} instances={instances} only={["Unpause"]} />
        {isActive && projectAction(owner, "Restart", key, WARNINGS.restart)}
        {isActive && projectAction(owner, "Stop", key, WARNINGS.stop)}
        {projectAction(owner, "Remove", key, WARNINGS.remove)}
      </>
    );
  }
  const action = (verb: string): object => ({ ...target(service), verb });
  return (
    <>
      {["Deployment", "StatefulSet"].includes(kind) && (
        <Action verb="Scale" subject={name} replicas={desired} action={action("scale")} />
      )}
      {kind !== "Job" && (
        <Action
          verb="Restart"
          subject={name}
          action={action("restart")}
          warning="A rolling update replaces all its pods."
        />
      )}
      <Action verb="Remove" subject={name} action={action("remove")} warning="This deletes it and all its pods." />
    </>
  );
}

export function ServiceTable({ services, isOverview = false }: { services: Service[]; isOverview?: boolean }): VNode {
  const link = ({ project, name }: Service): VNode => (
    <a href={`${project.href}?service=${encodeURIComponent(name)}`}>{name}</a>
  );
  return (
    <Table
      rows={bySeverity(services, (one) => one.status.health)}
      id={(one) => `${one.project.href}/${one.kind}/${one.name}`}
      empty="No services."
      columns={[
        ["Service", link],
        isOverview && ["Project", (one) => one.project.name],
        ["Status", (one) => <Badge status={one.status} />],
        ["Ready", (one) => <Readiness service={one} />, "number"],
        ...usageColumns<Service>((one) => one.instances),
        ["Ports", (one) => <Ports ports={one.ports} />, isOverview ? "wide" : undefined],
        !isOverview && ["Actions", (one) => <ServiceActions service={one} />, "actions"],
      ]}
    />
  );
}

export function InstanceTable({ instances }: { instances: Instance[] }): VNode {
  const arePods = instances[0]?.namespace !== undefined;
  return (
    <Table
      rows={bySeverity(instances, (one) => one.status.health)}
      id={(one) => one.id}
      empty="Nothing matches."
      columns={[
        ["Name", (one) => <a href={one.href}>{one.name}</a>],
        ["Status", (one) => <Badge status={one.status} />],
        arePods ? ["Node", (one) => one.node] : ["Ports", (one) => <Ports ports={one.ports} />, "wide"],
        arePods ? ["Restarts", (one) => one.restarts, "number wide"] : ["Image", (one) => one.image, "wide"],
        ...usageColumns<Instance>((one) => [one]),
        ["Age", (one) => format.age(one.created), "number wide"],
        ["Actions", (one) => <InstanceActions instance={one} />, "actions"],
      ]}
    />
  );
}

export function MachineSummary({ machine: { name, status, sample } }: { machine: Machine }): VNode {
  const manager = store.managers.get(name);
  return (
    <>
      <div class="row">
        <h3>{name}</h3>
        <Badge status={status} />
        {isManager() && <span class="muted">{manager?.isLeader ? "Leader" : manager ? "Manager" : "Worker"}</span>}
      </div>
      {sample ? (
        <>
          <Meter
            label="CPU"
            value={sample.host.cpu}
            max={sample.cpus}
            text={`${sample.host.cpu.toFixed(2)} of ${format.plural(sample.cpus, "core")}`}
          />
          <Meter
            label="Memory"
            value={sample.host.memory}
            max={sample.memory}
            text={`${format.bytes(sample.host.memory)} of ${format.bytes(sample.memory)}`}
          />
          {sample.disk && (
            <Meter
              label="Disk"
              value={sample.disk.size - sample.disk.available}
              max={sample.disk.size}
              text={`${format.bytes(sample.disk.available)} free of ${format.bytes(sample.disk.size)}`}
            />
          )}
        </>
      ) : (
        <p class="muted">{status.reason ?? "No metrics yet."}</p>
      )}
    </>
  );
}
