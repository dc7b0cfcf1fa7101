// The backup schedules of the host and its cluster.

import type { VNode } from "preact";

import { get } from "../data/api";
import * as format from "../format";
import { useLoad } from "../hooks";
import { Action } from "./actions";
import { Await, Section, Table } from "./basics";

interface Policy {
  subject: string;
  repository: string;
  schedule: string | null;
  last_success: string | null;
  error: string | null;
  is_overdue: boolean;
  missing?: string[];
  paused?: string | null;
  is_idle?: boolean;
  last_verified?: string | null;
  verify_error?: string | null;
}

function status(policy: Policy): string {
  if (policy.paused) return `Paused: ${policy.paused}`;
  if (policy.is_idle) return "Idle: the project was removed";
  if (policy.error) return `Failed: ${policy.error}`;
  if (policy.is_overdue) return "Overdue";
  if (policy.missing?.length) return `Partial: ${policy.missing.join("; ")}`;
  if (policy.verify_error) return `Not restorable: ${policy.verify_error}`;
  return policy.last_success ? "OK" : "Pending";
}

function actions({ subject }: Policy): VNode | null {
  const [kind, name] = subject.split("/");
  if (kind !== "project") return null;
  return (
    <>
      <Action verb="Back up" subject={`project ${name}`} action={{ on: "project", name, verb: "backUp" }} />
      <Action
        verb="Verify"
        subject={`project ${name}`}
        action={{ on: "project", name, verb: "verify" }}
        warning="The latest backup runs as an isolated copy for a while, which needs as much disk and memory as the project."
      />
    </>
  );
}

export function Backups({ project }: { project?: string }): VNode {
  const loaded = useLoad("backups", () => get<Policy[]>("docker/orc/v1/backups/policies"), { everyMs: 15_000 });
  return (
    <Section title="Backups">
      <Await loaded={loaded}>
        {(rows) => (
          <Table
            rows={rows.filter((policy) => !project || policy.subject === `project/${project}`)}
            id={(policy) => policy.subject}
            empty="Nothing is backed up. Add x-orc-backup to a Compose file."
            columns={[
              ["Subject", (policy) => policy.subject],
              ["Repository", (policy) => policy.repository, "wide"],
              ["Schedule", (policy) => policy.schedule ?? "on request", "wide"],
              ["Last backup", (policy) => (policy.last_success ? `${format.age(policy.last_success)} ago` : "never")],
              ["Verified", (policy) => (policy.last_verified ? `${format.age(policy.last_verified)} ago` : "never")],
              ["Status", status],
              ["Actions", actions, "actions"],
            ]}
          />
        )}
      </Await>
    </Section>
  );
}
