// The Git source of a project, with its runs and their logs.

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { get } from "../data/api";
import { path } from "../data/model";
import * as format from "../format";
import { useLoad } from "../hooks";
import { Action } from "./actions";
import { Await, Empty, Section, Table } from "./basics";

interface Run {
  number: number;
  time: string;
  request: { action: string };
  status: string;
  commit: string | null;
  message: string;
}

interface Described {
  summary: string;
  source: {
    settings: { repository: string; grants: string[] };
    paused: string | null;
    deployed: { commit: string } | null;
    runs: Run[];
  };
}

const BADGES: Record<string, string> = {
  succeeded: "running",
  failed: "failing",
  blocked: "failing",
  queued: "pending",
  running: "pending",
};

function RunLog({ project, run }: { project: string; run: Run }): VNode {
  const load = (): Promise<{ dropped: number; text: string }> =>
    get(`docker/orc/v1${path("sources", project, "log")}`, { run: run.number });
  const loaded = useLoad(`${project}/${run.number}`, load, {
    version: run.status,
    everyMs: run.status === "running" ? 1000 : undefined,
  });
  return (
    <Await loaded={loaded}>
      {({ dropped, text }) => (
        <pre class="code" tabIndex={0}>
          {(dropped ? "…" : "") + (text || "No output")}
        </pre>
      )}
    </Await>
  );
}

function RunCard({ project, run, isLatest }: { project: string; run: Run; isLatest: boolean }): VNode {
  const [isOpen, setOpen] = useState(isLatest);
  return (
    <article class="card padded" aria-label={`Run ${run.number}`}>
      <div class="row">
        <h3>Run {run.number}</h3>
        <span class={`badge ${BADGES[run.status] ?? "stopped"}`}>{run.status}</span>
        <span class="muted">{`${run.request.action} · ${format.age(run.time)} ago`}</span>
      </div>
      <p>{`${run.commit ? `Commit ${run.commit.slice(0, 12)} ` : ""}${run.message}`}</p>
      <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>Log</summary>
        {isOpen && <RunLog project={project} run={run} />}
      </details>
    </article>
  );
}

export function Source({ name }: { name: string }): VNode {
  const loaded = useLoad(name, () => get<Described | null>("source", { project: name }), { everyMs: 3000 });
  const subject = `source ${name}`;
  const show = ({ summary, source }: Described): VNode => (
    <>
      <Section
        title="Source"
        aside={
          <>
            <Action
              verb={source.paused ? "Resume" : "Sync"}
              subject={subject}
              action={{ on: "project", name, verb: "sync" }}
              warning="The branch's current commit is deployed, also if it was rolled back, and so is each later one."
            />
            {!source.paused && (
              <Action verb="Pause" subject={subject} action={{ on: "project", name, verb: "pause" }} />
            )}
          </>
        }
      >
        <Table
          rows={[source]}
          id={() => name}
          empty=""
          columns={[
            ["Repository", () => source.settings.repository],
            ["Commit", () => source.deployed?.commit.slice(0, 12), "wide"],
            ["Grants", () => source.settings.grants.join(", ") || "none", "wide"],
            ["Status", () => summary],
          ]}
        />
      </Section>
      <Section title="Runs">
        <div class="stack">
          {source.runs.toReversed().map((run, index) => (
            <RunCard key={run.number} project={name} run={run} isLatest={index === 0} />
          ))}
        </div>
      </Section>
    </>
  );
  return (
    <Await loaded={loaded}>
      {(found) =>
        found ? (
          show(found)
        ) : (
          <Empty>
            To deploy this project after every push, run <code>orc source add</code>.
          </Empty>
        )
      }
    </Await>
  );
}
