// Everything at a glance, with what is failing first.

import type { VNode } from "preact";

import { Badge, Empty, Heading, Search, Section, Table, usePage } from "../components/basics";
import { InstanceTable, MachineSummary, ServiceTable, usageColumns } from "../components/tables";
import { type Instance, instancesOf, type Model, type Problem } from "../data/model";
import { isManager, store } from "../data/store";
import * as format from "../format";
import { useParameter } from "../hooks";

function Problems({ problems }: { problems: Problem[] }): VNode {
  const [shown, more] = usePage(problems, 8);
  return (
    <Section title="Needs attention">
      <ul class="card problems">
        {shown.map(({ name, where, href, status, count }) => (
          <li key={`${href}/${name}/${status.text}`}>
            <span class="row">
              <Badge status={status} />
              <a href={href}>{name}</a>
              <span class="muted">{[count > 1 && `and ${count - 1} more`, where].filter(Boolean).join(" · ")}</span>
            </span>
            <span class="reason">{status.reason}</span>
          </li>
        ))}
        {more && <li>{more}</li>}
      </ul>
    </Section>
  );
}

export function Overview({ model }: { model: Model }): VNode {
  const [search, setSearch] = useParameter("q");
  const [machines, moreMachines] = usePage(model.machines, 8);
  const matches = ({ name }: { name: string }): boolean => name.toLowerCase().includes(search.toLowerCase());
  const services = model.projects
    .flatMap((project) => [...project.services.values()])
    .filter((one) => one.kind !== "Group");
  const instances = [...model.instances.values()];
  const running = (all: Instance[]): string =>
    `${all.filter((one) => one.status.health === "running").length.toLocaleString()}/${all.length.toLocaleString()}`;
  const counts = [
    format.plural(model.machines.length, "node"),
    format.plural(services.length, "service"),
    `${running(instances)} running`,
  ];
  const found = search
    ? Map.groupBy(instances.filter(matches), (one) => (one.namespace === undefined ? "Containers" : "Pods"))
    : [];
  return (
    <>
      <Heading title="Overview">
        <span class="muted">{counts.join(" · ")}</span>
        <Search label="Filter by name" value={search} onChange={setSearch} />
      </Heading>
      {store.membership?.state === "active" && !isManager() && (
        <p class="notice pending">
          This node is a worker and shows only its own containers. Run orc ui on a manager to see the cluster.
        </p>
      )}
      {store.problems === null && (
        <p class="notice pending">This daemon is too old to list what needs attention. Upgrade and restart it.</p>
      )}
      {!search && model.problems.length > 0 && <Problems problems={model.problems} />}
      {!search && (
        <Section title={isManager() ? "Nodes" : "Host"}>
          <div class="grid">
            {machines.map((machine) => (
              <article key={machine.name} class="card padded">
                <MachineSummary machine={machine} />
              </article>
            ))}
          </div>
          {moreMachines}
        </Section>
      )}
      {model.projects.length === 0 ? (
        <Empty>
          Nothing runs here yet. Start a Compose project with <code>orc up</code>, or a container with{" "}
          <code>orc run</code>.
        </Empty>
      ) : (
        <Section title="Projects">
          <Table
            rows={model.projects.filter(matches)}
            id={(one) => one.href}
            empty="No project matches."
            columns={[
              ["Project", (one) => <a href={one.href}>{one.title}</a>],
              ["Status", (one) => <Badge status={one.status} />],
              isManager() && ["Runs on", (one) => (one.isCluster ? "cluster" : "this host"), "wide"],
              ["Running", (one) => running(instancesOf(one)), "number"],
              ...usageColumns(instancesOf),
            ]}
          />
        </Section>
      )}
      {services.some(matches) && (
        <Section title="Services">
          <ServiceTable services={services.filter(matches)} isOverview />
        </Section>
      )}
      {[...found].map(([title, instances]) => (
        <Section key={title} title={title}>
          <InstanceTable instances={instances} />
        </Section>
      ))}
    </>
  );
}
