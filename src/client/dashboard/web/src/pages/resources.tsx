// Every Kubernetes kind, custom ones too, as the table that kubectl prints and as YAML.

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { Await, Code, type Column, Empty, Heading, Search, Table } from "../components/basics";
import { get, persist, sleep, stream, within } from "../data/api";
import { path } from "../data/model";
import type { KubeObject, Metadata } from "../data/types";
import * as format from "../format";
import { navigate, useAbortable, useLoad, useParameter } from "../hooks";

interface Kind {
  /** As kubectl names it: `pods`, `deployments.apps`. */
  id: string;
  kind: string;
  group: string;
  base: string;
  plural: string;
  isNamespaced: boolean;
  canWatch: boolean;
}

interface KubeTable {
  metadata: { resourceVersion?: string };
  columnDefinitions: { name: string; priority: number }[];
  rows: { cells: (string | number | null)[]; object: KubeObject }[] | null;
}

const REFRESH_MS = 1000;
const WORKLOADS = ["daemonsets.apps", "deployments.apps", "jobs.batch", "statefulsets.apps"];

async function discover(): Promise<Kind[]> {
  type Resource = { name: string; kind: string; namespaced: boolean; verbs: string[] };
  const { groups } = await get<{ groups: { name: string; preferredVersion: { groupVersion: string } }[] }>("kube/apis");
  const bases = [["", "api/v1"], ...groups.map((one) => [one.name, `apis/${one.preferredVersion.groupVersion}`])];
  const lists = bases.map(async ([group = "", base = ""]) => {
    // An aggregated API may be down.
    const { resources } = await get<{ resources: Resource[] }>(`kube/${base}`).catch(() => ({ resources: [] }));
    const listable = resources.filter((one) => one.verbs.includes("list") && !one.name.includes("/"));
    return listable.map(({ name, kind, namespaced, verbs }) => ({
      id: group ? `${name}.${group}` : name,
      kind,
      group,
      base,
      plural: name,
      isNamespaced: namespaced,
      canWatch: verbs.includes("watch"),
    }));
  });
  return (await Promise.all(lists))
    .flat()
    .sort((a, b) => a.group.localeCompare(b.group) || a.kind.localeCompare(b.kind));
}

const collection = (kind: Kind, namespace: string): string =>
  `kube/${kind.base}${kind.isNamespaced && namespace ? path("namespaces", namespace) : ""}/${kind.plural}`;

export function ObjectYaml({ source }: { source: string }): VNode {
  const load = async (): Promise<string> => {
    const object = await get<{ metadata?: { managedFields?: unknown } }>(source);
    delete object.metadata?.managedFields;
    return format.yaml(object);
  };
  return <Await loaded={useLoad(source, load, { everyMs: 5000 })}>{(text) => <Code text={text} />}</Await>;
}

/** An aggregated API may ignore the request for a table, and send a plain list. */
async function loadTable(source: string): Promise<KubeTable> {
  const names = ["metadata.name", "metadata.namespace"];
  const fields = [
    "metadata",
    "columnDefinitions",
    "rows.cells",
    ...within("rows.object", names),
    ...within("items", names),
  ];
  const { items, ...table } = await get<KubeTable & { items?: KubeObject[] }>(source, { table: 1, fields });
  if (!items) return table;
  const rows = items.map((object) => ({ cells: [object.metadata.name], object }));
  return { ...table, columnDefinitions: [{ name: "Name", priority: 0 }], rows };
}

function Objects({ kind, namespace, search }: { kind: Kind; namespace: string; search: string }): VNode {
  const source = collection(kind, namespace);
  const [version, setVersion] = useState(0);
  const loaded = useLoad(source, () => loadTable(source), { version, everyMs: 30_000 });
  // The server computes the cells, so a change after this table's version means reading it again.
  useAbortable(
    (signal) => {
      const resourceVersion = loaded.data?.metadata.resourceVersion;
      if (!kind.canWatch || !resourceVersion) return;
      const first = new AbortController();
      const follow = async (signal: AbortSignal): Promise<void> => {
        await sleep(REFRESH_MS);
        await stream(source, { watch: 1, resourceVersion, fields: ["type"] }, signal, (events) => {
          if (events.length > 0) first.abort();
        });
      };
      first.signal.addEventListener("abort", () => setVersion((version) => version + 1));
      persist(AbortSignal.any([signal, first.signal]), follow, () => first.abort());
    },
    [loaded.data],
  );
  return (
    <Await loaded={loaded}>
      {({ columnDefinitions, rows }) => {
        type Row = NonNullable<typeof rows>[number];
        const href = ({ name, namespace }: Metadata): string =>
          path("resources", kind.id, ...(namespace ? [namespace] : []), name);
        const columns = columnDefinitions.map(({ name, priority }, index): Column<Row> | false => {
          const cell = (row: Row): VNode | string =>
            index === 0 ? <a href={href(row.object.metadata)}>{row.cells[0]}</a> : String(row.cells[index] ?? "");
          return !priority && [name, cell];
        });
        return (
          <Table
            rows={(rows ?? []).filter((row) => row.object.metadata.name.includes(search))}
            id={(row) => href(row.object.metadata)}
            empty={`No ${kind.plural}${search ? " match" : ""}.`}
            columns={[
              kind.isNamespaced && !namespace && ["Namespace", (row) => row.object.metadata.namespace],
              ...columns,
            ]}
          />
        );
      }}
    </Await>
  );
}

/** `rest` is empty for a table, and the namespace, if any, and name for an object. */
export function Resources({ id, rest }: { id: string; rest: string[] }): VNode {
  const kinds = useLoad("kinds", discover);
  const namespaces = useLoad("namespaces", () =>
    get<{ items: KubeObject[] }>("kube/api/v1/namespaces", { fields: ["items.metadata.name"] }),
  );
  const [namespace, setNamespace] = useParameter("namespace");
  const [search, setSearch] = useParameter("q");
  const kind = kinds.data?.find((one) => one.id === id);
  const name = rest.at(-1);
  if (name !== undefined) {
    return (
      <>
        <Heading title={rest.join("/")} above={[kind?.kind ?? id, path("resources", id)]}>
          {id === "pods" && <a href={path("pods", ...rest)}>Logs, metrics and terminal</a>}
          {WORKLOADS.includes(id) && (
            <a href={`${path("namespaces", ...rest.slice(0, 1))}?service=${encodeURIComponent(name)}`}>Pods</a>
          )}
        </Heading>
        <Await loaded={kinds}>
          {() =>
            kind ? (
              <ObjectYaml source={collection(kind, rest.at(-2) ?? "") + path(name)} />
            ) : (
              <Empty>The cluster has no such kind.</Empty>
            )
          }
        </Await>
      </>
    );
  }
  return (
    <>
      <Heading title="Kubernetes resources" />
      <div class="row toolbar">
        <select
          aria-label="Kind"
          value={id}
          onChange={(event) => navigate(path("resources", event.currentTarget.value) + location.search, true)}
        >
          {[...Map.groupBy(kinds.data ?? [], (one) => one.group)].map(([group, kinds]) => (
            <optgroup label={group || "core"}>
              {kinds.map((one) => (
                <option value={one.id}>{one.kind}</option>
              ))}
            </optgroup>
          ))}
        </select>
        <select
          aria-label="Namespace"
          value={namespace}
          disabled={!kind?.isNamespaced}
          onChange={(event) => setNamespace(event.currentTarget.value)}
        >
          <option value="">All namespaces</option>
          {namespaces.data?.items.map(({ metadata }) => (
            <option value={metadata.name}>{metadata.name}</option>
          ))}
        </select>
        <Search label="Filter by name" value={search} onChange={setSearch} />
      </div>
      <Await loaded={kinds}>
        {() =>
          kind ? (
            <Objects kind={kind} namespace={namespace} search={search} />
          ) : (
            <Empty>The cluster has no such kind.</Empty>
          )
        }
      </Await>
    </>
  );
}
