// A container or a pod.

import type { VNode } from "preact";

import { Await, Code, Empty, Heading, Ports, Tabs } from "../components/basics";
import { Charts } from "../components/charts";
import { Events } from "../components/events";
import { Logs } from "../components/logs";
import { InstanceActions } from "../components/tables";
import { Terminal } from "../components/terminal";
import { get } from "../data/api";
import { type Instance, path } from "../data/model";
import { store } from "../data/store";
import type { Diagnosis } from "../data/types";
import * as format from "../format";
import { useLoad, useParameter } from "../hooks";
import { ObjectYaml } from "./resources";

function Why({ instance }: { instance: Instance }): VNode {
  const { id, name, namespace, status, restarts } = instance;
  const load = async (): Promise<string> => {
    if (namespace === undefined) return (await get<Diagnosis>("diagnosis", { container: id })).text;
    const lines = await get<string[]>("why", { namespace, name: `pod/${name}` });
    return lines.concat(store.taskDiagnoses.get(id)?.text ?? []).join("\n");
  };
  return (
    <Await loaded={useLoad(id, load, { version: `${status.text} ${status.reason} ${restarts}` })}>
      {(text) => <Code text={text} />}
    </Await>
  );
}

export function InstancePage({
  instance,
  name,
  namespace,
}: {
  instance?: Instance;
  name: string;
  namespace?: string;
}): VNode {
  const [wanted, select] = useParameter("container");
  if (!instance) {
    return (
      <>
        <Heading title={name} above={["Overview", "/"]} />
        <Empty>
          {namespace
            ? "This pod does not exist. If it failed or its node was lost, its last lines are below."
            : "This container does not exist."}
        </Empty>
        {namespace && <Logs name={name} namespace={namespace} showSource />}
      </>
    );
  }
  const { containers, status, node, service } = instance;
  const container = containers.find((one) => one.name === wanted) ?? containers[0];
  const id = container?.id;
  const notStarted = <Empty>The container has not started.</Empty>;
  const source =
    namespace === undefined
      ? `docker/containers/${instance.id}/json`
      : `kube/api/v1${path("namespaces", namespace, "pods", name)}`;
  // Without a choice, a pod's log has all its containers, init containers too.
  const logs = namespace === undefined ? instance.id : wanted ? `${name}/${wanted}` : name;
  return (
    <>
      <Heading title={instance.name} above={service && [service.project.title, service.project.href]} status={status}>
        <InstanceActions instance={instance} />
      </Heading>
      <dl class="row facts">
        {Object.entries({
          Image: instance.image,
          Node: node,
          Age: format.age(instance.created),
          Restarts: instance.restarts,
          Ports: instance.ports.length > 0 && <Ports ports={instance.ports} />,
          Container: containers.length > 1 && (
            <select aria-label="Container" value={wanted} onChange={(event) => select(event.currentTarget.value)}>
              <option value="">All logs, otherwise {containers[0]?.name}</option>
              {containers.map(({ name }) => (
                <option value={name}>{name}</option>
              ))}
            </select>
          ),
        })
          .filter(([, value]) => value)
          .map(([title, value]) => (
            <div key={title}>
              <dt>{title}</dt>
              <dd>{value}</dd>
            </div>
          ))}
      </dl>
      {status.reason && <p class={`notice ${status.health}`}>{status.reason}</p>}
      <Tabs
        tabs={{
          Logs: () => <Logs name={logs} namespace={namespace} showSource={containers.length > 1 && !wanted} />,
          Metrics: () => (id ? <Charts container={id} node={node} /> : notStarted),
          Terminal: store.session?.readOnly === false && (() => (id ? <Terminal container={id} /> : notStarted)),
          Events: () => <Events instance={instance} />,
          Configuration: () => <ObjectYaml source={source} />,
          Why: () => <Why instance={instance} />,
        }}
      />
    </>
  );
}
