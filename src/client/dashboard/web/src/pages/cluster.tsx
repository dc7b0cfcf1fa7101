// Which task runs on which node, rollouts in progress, and where each volume's data is.

import type { VNode } from "preact";

import { Action } from "../components/actions";
import { Await, Empty, Heading, Meter, Section, Table, usePage } from "../components/basics";
import { MachineSummary } from "../components/tables";
import { get, within } from "../data/api";
import { bySeverity, type Instance, type Machine, type Model } from "../data/model";
import { store } from "../data/store";
import type { KubeObject } from "../data/types";
import * as format from "../format";
import { useLoad } from "../hooks";

interface Placement {
  name: string;
  node: string;
  state: string;
  owner: string;
}

async function placements(): Promise<Placement[]> {
  type Named = { name: string; node: string; state: string; project: string };
  type Volume = KubeObject & {
    spec: { storageClassName?: string; claimRef?: { namespace: string; name: string }; nfs?: { server: string } };
    status?: { phase: string };
  };
  type Standby = { volume: string; project: string; copies: { node: string; time: string }[] };
  const [standbys, named, persistent] = await Promise.all([
    get<Standby[]>("docker/orc/v1/cluster/standbys"),
    get<Named[]>("docker/orc/v1/cluster/volumes"),
    get<{ items: Volume[] }>("kube/api/v1/persistentvolumes", {
      fields: within("items", ["metadata.name", "metadata.labels", "spec", "status"]),
    }),
  ]);
  // Named volumes are stored as PersistentVolumes of their own class.
  const claimed = persistent.items.filter(({ spec }) => spec.storageClassName !== "volumes.orc.dev");
  return [
    ...named
      .filter(({ name }) => !claimed.some(({ metadata }) => metadata.name === name))
      .map(({ name, node, state, project }) => ({ name, node, state, owner: project })),
    ...claimed.map(({ metadata, spec, status }) => ({
      name: spec.claimRef?.name ?? metadata.name,
      node: metadata.labels?.["orc.dev/node"] ?? (spec.nfs ? `NFS server ${spec.nfs.server}` : "not managed by orc"),
      state: status?.phase.toLowerCase() ?? "",
      owner: spec.claimRef?.namespace ?? "",
    })),
    ...standbys.flatMap(({ volume, project, copies }) => {
      const claim = claimed.find(({ metadata }) => metadata.name === volume)?.spec.claimRef;
      return copies.map(({ node, time }) => ({
        name: claim?.name ?? volume,
        node,
        state: `standby, ${format.age(time)} old`,
        owner: claim?.namespace ?? project,
      }));
    }),
  ].toSorted((a, b) => a.name.localeCompare(b.name));
}

function Tasks({ instances }: { instances: Instance[] }): VNode {
  const [shown, more] = usePage(
    bySeverity(instances, (one) => one.status.health),
    24,
  );
  if (instances.length === 0) return <p class="muted">No tasks.</p>;
  return (
    <div class="row tasks">
      {shown.map(({ id, href, name, namespace, status }) => (
        <a key={id} href={href} class={`badge ${status.health}`} title={`${namespace}/${name}: ${status.text}`}>
          {name}
        </a>
      ))}
      {more}
    </div>
  );
}

function NodeCard({ machine }: { machine: Machine }): VNode {
  const { name, address, instances } = machine;
  const isActive = ![...store.nodes.values()].find((node) => node.metadata.name === name)?.spec?.unschedulable;
  const action = (availability: string): object => ({ on: "node", name, availability });
  return (
    <article class="card padded" aria-label={`Node ${name}`}>
      <MachineSummary machine={machine} />
      <Tasks instances={instances.filter((one) => one.namespace !== undefined)} />
      <div class="heading bottom">
        <span class="muted">{address}</span>
        {isActive ? (
          <Action
            verb="Drain"
            subject={name}
            action={action("drain")}
            consequences={() => get("stranded", { node: name })}
            warning="Its tasks stop, and start on other nodes if their data is not on this one. It takes no new ones."
          />
        ) : (
          <Action verb="Activate" subject={name} action={action("active")} />
        )}
      </div>
    </article>
  );
}

export function Cluster({ model }: { model: Model }): VNode {
  const volumes = useLoad("volumes", placements, { everyMs: 15_000 });
  const [machines, more] = usePage(model.machines, 24);
  const updating = model.projects
    .flatMap((project) => [...project.services.values()])
    .filter((one) => one.rollout !== undefined);
  const unplaced = [...model.instances.values()].filter((one) => one.namespace !== undefined && !one.node);
  const leader = [...store.managers].find(([, { isLeader }]) => isLeader)?.[0];
  return (
    <>
      <Heading title="Cluster">
        <span class="muted">
          {format.plural(model.machines.length, "node")} · {format.plural(store.managers.size, "manager")} ·{" "}
          {leader ? `raft leader ${leader}` : "no raft leader"}
        </span>
      </Heading>
      <Section title="Nodes">
        <div class="grid">
          {machines.map((machine) => (
            <NodeCard key={machine.name} machine={machine} />
          ))}
        </div>
        {more}
      </Section>
      {unplaced.length > 0 && (
        <Section title="Waiting for a node">
          <Tasks instances={unplaced} />
        </Section>
      )}
      <Section title="Rollouts">
        {updating.length === 0 && <Empty>No rollout is in progress.</Empty>}
        <div class="grid">
          {updating.map(({ name, project, desired, status, rollout = 0 }) => (
            <article class="card padded">
              <a
                href={`${project.href}?tab=revisions&service=${encodeURIComponent(name)}`}
              >{`${project.name}/${name}`}</a>
              <Meter label="Updated and ready" value={rollout} max={desired} text={`${rollout} of ${desired}`} />
              {status.reason && <p class="warning">{status.reason}</p>}
            </article>
          ))}
        </div>
      </Section>
      <Section title="Volumes">
        <Await loaded={volumes}>
          {(rows) => (
            <Table
              rows={rows}
              id={(one) => `${one.owner}/${one.name}/${one.node}`}
              empty="No service or pod has a volume."
              columns={[
                ["Volume", (one) => one.name],
                ["Data is on", (one) => one.node],
                ["State", (one) => one.state],
                ["Project", (one) => one.owner, "wide"],
              ]}
            />
          )}
        </Await>
      </Section>
    </>
  );
}
