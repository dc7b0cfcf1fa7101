// A Compose project of the host, or a stack or namespace of the cluster.

import type { VNode } from "preact";

import { Action } from "../components/actions";
import { Backups } from "../components/backups";
import { Empty, Heading, Search, Section, Table, Tabs } from "../components/basics";
import { Graph } from "../components/graph";
import { Logs } from "../components/logs";
import { Outdated } from "../components/outdated";
import { Revisions } from "../components/revisions";
import { Source } from "../components/source";
import {
  ContainerActions,
  InstanceTable,
  projectAction,
  ScaleService,
  ServiceTable,
  WARNINGS,
} from "../components/tables";
import { get } from "../data/api";
import { instancesOf, path, type Project } from "../data/model";
import { useLoad, useParameter } from "../hooks";
import { ProjectRoutes } from "./routes";

function Services({ project }: { project: Project }): VNode {
  const [service, setService] = useParameter("service");
  const [search, setSearch] = useParameter("q");
  const services = [...project.services.values()].filter((one) => one.kind !== "Group");
  const instances = instancesOf(project).filter(
    (one) => (!service || one.service?.name === service) && one.name.includes(search),
  );
  const noun = project.isCluster ? "Pods" : "Containers";
  const filters = (
    <>
      {service && <button onClick={() => setService("")}>Show all</button>}
      <Search label="Filter by name" value={search} onChange={setSearch} />
    </>
  );
  return (
    <>
      {services.length > 0 && !service && <Graph project={project} />}
      {services.length > 0 && (
        <Section title="Services">
          <ServiceTable services={services.filter((one) => !service || one.name === service)} />
        </Section>
      )}
      {!service && !project.isCluster && project.name && <ScaledToZero name={project.name} />}
      {!service && <ProjectRoutes project={project} />}
      <Section title={service ? `${noun} of ${service}` : noun} aside={filters}>
        <InstanceTable instances={instances} />
      </Section>
    </>
  );
}

type Revisions = { dormant: { name: string }[] }[];

/** A project's revisions outlive its containers. */
function StartAgain({ name }: { name: string }): VNode | null {
  const revisions = useLoad(name, () => get<Revisions>("revisions", { project: name }));
  return revisions.data?.length ? projectAction(name, "Start") : null;
}

/** On a host, these services have no container to be listed by. */
function ScaledToZero({ name }: { name: string }): VNode | null {
  const services = useLoad(name, () => get<Revisions>("revisions", { project: name })).data?.at(-1)?.dormant;
  if (!services?.length) return null;
  return (
    <Section title="Scaled to zero">
      <Table
        rows={services}
        id={(one) => one.name}
        empty=""
        columns={[
          ["Service", (one) => one.name],
          ["Actions", (one) => <ScaleService project={name} service={one.name} replicas={0} />, "actions"],
        ]}
      />
    </Section>
  );
}

function ProjectActions({ name }: { name: string }): VNode {
  const button = (verb: string, warning?: string): VNode => projectAction(name, verb, undefined, warning);
  return (
    <>
      {button("Start")}
      {button("Restart", WARNINGS.restart)}
      {button(
        "Redeploy",
        "The images of the last good revision are pulled again, and all containers are replaced. Their data stays.",
      )}
      {button("Stop", WARNINGS.stop)}
      {button("Remove", WARNINGS.remove)}
    </>
  );
}

export function ProjectPage({ project, name }: { project?: Project; name: string }): VNode {
  const above: [string, string] = ["Overview", "/"];
  if (!project) {
    return (
      <>
        <Heading title={name} above={above}>
          {location.pathname === path("projects", name) && <StartAgain name={name} />}
        </Heading>
        <Empty>This project has no containers or workloads. They appear here as soon as they are created.</Empty>
        {location.pathname === path("projects", name) && <ScaledToZero name={name} />}
        <Source name={name} />
      </>
    );
  }
  const { isCluster, title, status } = project;
  const composeName = isCluster ? project.composeName : project.name;
  const logs = isCluster ? { namespace: name } : { project: name };
  return (
    <>
      <Heading title={title} above={above} status={status}>
        {composeName && <ProjectActions name={composeName} />}
        {!isCluster && project.name && (
          <ContainerActions subject={`project ${name}`} instances={instancesOf(project)} only={["Unpause"]} />
        )}
        {!project.name && (
          <Action
            verb="Prune"
            subject="stopped containers"
            action={{ on: "prune", what: "containers" }}
            warning="This deletes all stopped containers, also those of projects, with their logs."
          />
        )}
      </Heading>
      {project.name ? (
        <Tabs
          tabs={{
            Services: () => <Services project={project} />,
            Logs: () => <Logs {...logs} showSource />,
            Revisions: () => <Revisions project={project} />,
            Source: !!composeName && (() => <Source name={composeName} />),
            Updates: !!composeName && (() => <Outdated name={composeName} />),
            Backups: !!composeName && (() => <Backups project={composeName} />),
          }}
        />
      ) : (
        <Services project={project} />
      )}
    </>
  );
}
