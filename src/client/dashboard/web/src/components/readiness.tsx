// How many replicas of a service are ready or, between scheduled runs, when the next one starts.

import type { VNode } from "preact";

import { get } from "../data/api";
import type { Service } from "../data/model";
import { SCHEDULED } from "../data/status";
import { duration } from "../format";
import { useLoad } from "../hooks";

function NextRun(query: { project: string; service: string }): VNode {
  const load = (): Promise<{ time: string | null }> => get("next-run", query);
  const time = useLoad(JSON.stringify(query), load, { everyMs: 5000 }).data?.time;
  return <>{time ? `next run in ${duration(Date.parse(time) - Date.now())}` : "scheduled"}</>;
}

export function Readiness({ service, suffix = "" }: { service: Service; suffix?: string }): VNode {
  if (service.status !== SCHEDULED || service.ready > 0) return <>{`${service.ready}/${service.desired}${suffix}`}</>;
  const project = service.project.composeName ?? service.project.name;
  return <NextRun project={project} service={service.swarmName?.replace(`${project}_`, "") ?? service.name} />;
}
