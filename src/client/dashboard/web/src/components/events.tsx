// The live events of a container or a pod.

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { messageOf, persist, stream } from "../data/api";
import { type Instance, path } from "../data/model";
import { watch } from "../data/store";
import type { KubeObject, Labels } from "../data/types";
import * as format from "../format";
import { type Loaded, useAbortable } from "../hooks";
import { Await, Table } from "./basics";

interface Entry {
  id: string;
  time: number;
  reason: string;
  message: string;
  isWarning: boolean;
}

type Follow = (instance: Instance, signal: AbortSignal, show: (entries: Entry[]) => void) => Promise<void>;

const MAX_EVENTS = 500;

const ofContainer: Follow = ({ id }, signal, show) => {
  type Event = { Action: string; timeNano: number; Actor: { Attributes: Labels } };
  let [entries, count] = [[] as Entry[], 0];
  return stream<Event>(
    "docker/events",
    { since: 1, filters: JSON.stringify({ container: [id] }) },
    signal,
    (events) => {
      const added = events.map(
        ({
          Action,
          timeNano,
          Actor: {
            Attributes: { exitCode, signal },
          },
        }) => ({
          id: String(count++),
          time: timeNano / 1e6,
          reason: Action,
          message: exitCode ? `Exit code ${exitCode}` : signal ? `Signal ${signal}` : "",
          isWarning: Action === "oom" || Action.endsWith("unhealthy") || (Action === "die" && exitCode !== "0"),
        }),
      );
      show((entries = [...added.reverse(), ...entries].slice(0, MAX_EVENTS)));
    },
  );
};

const ofPod: Follow = ({ id, namespace = "" }, signal, show) => {
  type Event = KubeObject & { type: string; reason: string; message: string; count?: number; lastTimestamp?: string };
  const events = new Map<string, Event>();
  const fields = "metadata.uid metadata.creationTimestamp type reason message count lastTimestamp".split(" ");
  return watch(
    `api/v1${path("namespaces", namespace, "events")}`,
    { fields, fieldSelector: `involvedObject.uid=${id}` },
    events,
    signal,
    () => {
      const entries = [...events.values()].map(({ metadata, type, reason, message, count = 1, lastTimestamp }) => ({
        id: metadata.uid,
        time: Date.parse(lastTimestamp ?? metadata.creationTimestamp),
        reason: count > 1 ? `${reason} (${count} times)` : reason,
        message,
        isWarning: type === "Warning",
      }));
      show(entries.reverse().sort((a, b) => b.time - a.time));
    },
  );
};

export function Events({ instance }: { instance: Instance }): VNode {
  const [loaded, setLoaded] = useState<Loaded<Entry[]>>({});
  useAbortable(
    (signal) => {
      const follow = instance.namespace === undefined ? ofContainer : ofPod;
      persist(
        signal,
        (signal) => follow(instance, signal, (data) => setLoaded({ data })),
        (error) => setLoaded({ error: messageOf(error) }),
      );
    },
    [instance.id],
  );
  return (
    <Await loaded={loaded}>
      {(entries) => (
        <Table
          rows={entries}
          id={(one) => one.id}
          empty="No recent events."
          columns={[
            ["Time", (one) => <time>{format.clock(one.time)}</time>],
            ["Event", (one) => <span class={one.isWarning ? "warning" : undefined}>{one.reason}</span>],
            ["Details", (one) => one.message],
          ]}
        />
      )}
    </Await>
  );
}
