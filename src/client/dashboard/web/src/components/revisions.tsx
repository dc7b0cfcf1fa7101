// The revisions of a Compose project or of a cluster service, with their differences and a rollback.

import { structuredPatch } from "diff";
import type { VNode } from "preact";
import { useMemo } from "preact/hooks";

import { get, within } from "../data/api";
import { path, type Project, type Service } from "../data/model";
import type { KubeObject, Labels } from "../data/types";
import * as format from "../format";
import { useLoad, useParameter } from "../hooks";
import { Action } from "./actions";
import { Await, Empty } from "./basics";
import { WithHidden } from "./hidden";
import { target } from "./tables";

interface Revision {
  number: number;
  time: string;
  note: string;
  /** Its status, unless that is a good one. */
  problem?: string;
  /** Such as `web (files)`. */
  changes?: string;
  text: string;
  /** The action that returns to it, if there is one. */
  rollback?: object;
}

async function ofProject(name: string): Promise<Revision[]> {
  type Stored = {
    number: number;
    time: string;
    by: string;
    commit?: string;
    status: string;
    changes: { name: string; type: string }[];
    file: object;
    images: Labels;
  };
  return (await get<Stored[]>("revisions", { project: name })).map(
    ({ number, time, by, commit, status, changes, file, images }) => ({
      number,
      time,
      note: commit ? `${by} · ${commit.slice(0, 12)}` : by,
      problem: ["succeeded", "recovered"].includes(status) ? undefined : status,
      changes: changes.map(({ name, type }) => `${name} (${type})`).join(", "),
      text: format.yaml({ ...file, "x-image-ids": images }),
      rollback: { on: "project", name, verb: "rollback", revision: number },
    }),
  );
}

async function ofService(service: Service): Promise<Revision[]> {
  type Template = { metadata?: { labels?: Labels } };
  type Stored = KubeObject & {
    revision?: number;
    spec?: { template: Template };
    data?: { spec: { template: Template } };
  };
  const resource = service.kind === "Deployment" ? "replicasets" : "controllerrevisions";
  const fields = within("items", ["metadata", "revision", "spec.template", "data"]);
  const { items } = await get<{ items: Stored[] }>(
    `kube/apis/apps/v1${path("namespaces", service.project.name, resource)}`,
    { fields },
  );
  const own = items.filter((one) =>
    one.metadata.ownerReferences?.some(({ kind, name }) => kind === service.kind && name === service.name),
  );
  const revisions: Revision[] = own.map(({ metadata, revision, spec, data }) => {
    const template = (spec ?? data?.spec)?.template;
    delete template?.metadata?.labels?.["pod-template-hash"];
    return {
      number: revision ?? Number(metadata.annotations?.["deployment.kubernetes.io/revision"]),
      time: metadata.creationTimestamp,
      note: metadata.annotations?.["kubernetes.io/change-cause"] ?? metadata.name,
      text: format.yaml(template),
      rollback: { ...target(service), verb: "rollback", revision: metadata.name },
    };
  });
  revisions.sort((a, b) => a.number - b.number);
  // Swarm keeps only the previous spec of a service.
  if (service.swarmName) revisions.slice(0, -2).forEach((one) => delete one.rollback);
  return revisions;
}

/** The keys above a line of YAML, such as `services.web.environment`. */
function keysAbove(text: string, line: number): string {
  const lines = text.split("\n");
  const keys: string[] = [];
  let depth = lines[line]?.search(/\S/) ?? 0;
  for (const above of lines.slice(0, line).reverse()) {
    const [, indent = "", key] = /^( *)(\S+):$/.exec(above) ?? [];
    if (key === undefined || indent.length >= depth) continue;
    keys.unshift(key);
    depth = indent.length;
  }
  return keys.join(".");
}

function Difference({ before, after }: { before: string; after: string }): VNode {
  const hunks = useMemo(() => structuredPatch("", "", before, after, "", "", { context: 3 }).hunks, [before, after]);
  const heading = ({ lines, oldStart, newStart }: (typeof hunks)[number]): string => {
    const first = lines.findIndex((line) => line[0] !== " ");
    return lines[first]?.[0] === "+" ? keysAbove(after, newStart - 1 + first) : keysAbove(before, oldStart - 1 + first);
  };
  if (hunks.length === 0) return <Empty>The definitions are the same.</Empty>;
  return (
    <pre class="code diff" tabIndex={0}>
      {hunks.map((hunk) => (
        <div>
          <i>{heading(hunk)}</i>
          {hunk.lines.map((line) => {
            const Line = line[0] === "+" ? "ins" : line[0] === "-" ? "del" : "span";
            return (
              <Line>
                <WithHidden text={line} />
              </Line>
            );
          })}
        </div>
      ))}
    </pre>
  );
}

function List({ revisions, subject }: { revisions: Revision[]; subject: string }): VNode {
  if (revisions.length === 0) return <Empty>No revisions have been recorded.</Empty>;
  const card = (revision: Revision, index: number): VNode => {
    const [before, isCurrent] = [revisions[index - 1], index === revisions.length - 1];
    return (
      <article key={revision.number} class="card padded" aria-label={`Revision ${revision.number}`}>
        <div class="heading">
          <div class="row">
            <h3>Revision {revision.number}</h3>
            {revision.problem ? (
              <span class="badge failing">{revision.problem}</span>
            ) : (
              isCurrent && <span class="badge running">Current</span>
            )}
            <span class="muted">
              <WithHidden text={`${revision.note} · ${format.age(revision.time)} ago`} />
            </span>
          </div>
          {!isCurrent && !revision.problem && revision.rollback && (
            <Action
              verb="Roll back"
              subject={`${subject} to revision ${revision.number}`}
              action={revision.rollback}
              warning="Containers that differ are replaced, and newer services are removed. Data is not rolled back. A Git source is paused."
            />
          )}
        </div>
        {before && revision.changes && <p>{revision.changes}</p>}
        <details open={isCurrent}>
          <summary>{before ? `Changes since revision ${before.number}` : "Configuration"}</summary>
          {before ? (
            <Difference before={before.text} after={revision.text} />
          ) : (
            <pre class="code">
              <WithHidden text={revision.text} />
            </pre>
          )}
        </details>
      </article>
    );
  };
  return <div class="stack">{revisions.map(card).reverse()}</div>;
}

export function Revisions({ project }: { project: Project }): VNode {
  const composeName = project.isCluster ? project.composeName : project.name;
  const [wanted, select] = useParameter("service");
  const services = [...project.services.values()].filter((one) => !["Compose", "Group", "Job"].includes(one.kind));
  const service = services.find((one) => one.name === wanted) ?? (composeName ? undefined : services[0]);
  const load = (): Promise<Revision[]> =>
    service ? ofService(service) : composeName ? ofProject(composeName) : Promise.resolve([]);
  const loaded = useLoad(`${project.href}/${service?.name}`, load, { everyMs: 5000 });
  return (
    <>
      {service && (
        <label class="row toolbar">
          Service
          <select value={service.name} onChange={(event) => select(event.currentTarget.value)}>
            {services.map(({ name }) => (
              <option value={name}>{name}</option>
            ))}
          </select>
        </label>
      )}
      <Await loaded={loaded}>
        {(revisions) => <List revisions={revisions} subject={service?.name ?? project.name} />}
      </Await>
    </>
  );
}
