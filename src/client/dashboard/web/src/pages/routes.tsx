// HTTP routes, with their rate, errors and latency.

import type { VNode } from "preact";

import { Await, Badge, Failure, Heading, Section, Table } from "../components/basics";
import { get } from "../data/api";
import type { Project } from "../data/model";
import { routeProblems } from "../data/status";
import { store } from "../data/store";
import type { Route } from "../data/types";
import { useLoad } from "../hooks";

const REFRESH_MS = 2000;

function Url({ url }: { url: string }): VNode {
  // Wildcards, conditions and internal routes are not addresses.
  if (!/^https?:\/\/[^ *]+$/.test(url)) return <div>{url}</div>;
  return (
    <div>
      <a href={url} target="_blank" rel="noreferrer">
        {url}
      </a>
    </div>
  );
}

function State({ route }: { route: Route }): VNode {
  const { notes, ready } = route;
  const errors = routeProblems(route);
  const [health, text] =
    errors.length > 0
      ? (["failing", "Error"] as const)
      : ready > 0
        ? (["running", `${ready} ready`] as const)
        : (["stopped", "0 ready"] as const);
  return (
    <>
      <Badge status={{ health, text }} />
      {[...errors, ...notes].map((line) => (
        <div class="muted">{line}</div>
      ))}
    </>
  );
}

export function ProjectRoutes({ project }: { project: Project }): VNode | null {
  const routes = store.routes.filter(
    (one) => one.cluster === project.isCluster && one.name.split("/").at(-2) === project.name,
  );
  if (routes.length === 0) return null;
  return (
    <Section title="Routes">
      <Table
        rows={routes}
        id={(one) => one.name}
        empty="No routes."
        columns={[
          ["URLs", (one) => one.urls.map((url) => <Url url={url} />)],
          ["State", (one) => <State route={one} />],
        ]}
      />
    </Section>
  );
}

const latency = (seconds?: number | null): string => (seconds ? `${(seconds * 1000).toFixed(1)} ms` : "–");

export function Routes(): VNode {
  const load = (): Promise<{ routes: Route[]; warnings: string[] }> => get("docker/orc/v1/routes");
  const loaded = useLoad("routes", load, { everyMs: REFRESH_MS });
  return (
    <>
      <Heading title="Routes">
        <span class="muted">Traffic of the last minute</span>
      </Heading>
      <Await loaded={loaded}>
        {({ routes, warnings }) => (
          <>
            {warnings.map((warning) => (
              <Failure message={warning} />
            ))}
            <Table
              rows={routes.toSorted((a, b) => routeProblems(b).length - routeProblems(a).length)}
              id={(one) => one.name}
              empty="No routes. Add x-orc-route to a Compose service, or apply an Ingress."
              columns={[
                ["Route", (one) => one.name],
                ["URLs", (one) => one.urls.map((url) => <Url url={url} />), "wide"],
                ["State", (one) => <State route={one} />],
                ["Req/s", (one) => one.traffic.requests.toFixed(1), "number"],
                [
                  "5xx",
                  ({ traffic: { requests, errors } }) =>
                    requests ? `${((errors / requests) * 100).toFixed(1)}%` : "–",
                  "number",
                ],
                ["p50", (one) => latency(one.percentiles[0]), "number wide"],
                ["p95", (one) => latency(one.percentiles[1]), "number wide"],
                ["p99", (one) => latency(one.percentiles[2]), "number wide"],
              ]}
            />
          </>
        )}
      </Await>
    </>
  );
}
