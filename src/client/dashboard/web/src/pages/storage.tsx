// The images, volumes and build cache of the daemon's host.

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { Action } from "../components/actions";
import { Backups } from "../components/backups";
import { Await, Heading, Section, Table } from "../components/basics";
import { get, persist, sleep, stream } from "../data/api";
import { isManager, store } from "../data/store";
import { type Labels, PROJECT } from "../data/types";
import * as format from "../format";
import { useAbortable, useLoad } from "../hooks";

interface DiskUsage {
  LayersSize: number;
  Images: { Id: string; RepoTags: string[] | null; Size: number; Created: number; Containers: number }[] | null;
  Volumes: { Name: string; Labels: Labels | null; UsageData: { Size: number; RefCount: number } }[] | null;
  BuildCache: { Size: number }[] | null;
}

/** The project that needs each volume or image, or the empty string if something else does. */
interface Holdings {
  volumes: Labels;
  images: Labels;
}

/** Measuring walks all volumes, so a burst of events causes it once. */
const SETTLE_MS = 1000;

function Prune({ subject, what, warning }: { subject: string; what: string; warning: string }): VNode {
  return <Action verb="Prune" subject={subject} action={{ on: "prune", what }} warning={warning} />;
}

function Tables({ usage, held }: { usage: DiskUsage; held: Holdings }): VNode {
  const images = (usage.Images ?? []).map((image) => {
    const tags = image.RepoTags?.filter((tag) => !tag.startsWith("<none>")) ?? [];
    return { ...image, names: tags.length > 0 ? tags : [image.Id.slice(7, 19)] };
  });
  const volumes = usage.Volumes ?? [];
  const sum = (sizes: number[]): string => format.bytes(sizes.reduce((total, size) => total + Math.max(0, size), 0));
  const used = (count: number, holder?: string): string =>
    count > 0 ? format.plural(count, "container") : holder ? `project ${holder}` : holder === "" ? "in use" : "unused";
  const total = (text: string, prune: VNode): VNode => (
    <>
      <span class="muted">{text}</span>
      {prune}
    </>
  );
  return (
    <>
      <Section
        title="Images"
        aside={total(
          sum([usage.LayersSize]),
          <Prune
            subject="unused images"
            what="images"
            warning="This deletes every image that no container uses and no next rollback needs, tagged ones too."
          />,
        )}
      >
        <Table
          rows={images.toSorted((a, b) => b.Size - a.Size)}
          id={(one) => one.Id}
          empty="No images. Pull one with orc pull, or build one with orc build."
          columns={[
            ["Image", (one) => one.names.map((name) => <div>{name}</div>)],
            ["Used by", (one) => used(one.Containers, held.images[one.Id])],
            ["Age", (one) => format.age(one.Created * 1000), "number wide"],
            ["Size", (one) => format.bytes(one.Size), "number"],
            [
              "Actions",
              ({ Id, names, Containers }) =>
                Containers === 0 &&
                !Object.hasOwn(held.images, Id) && (
                  <Action
                    verb="Remove"
                    subject={names.join(", ")}
                    action={{ on: "removeImage", names }}
                    warning="The image has to be pulled or built again."
                  />
                ),
              "actions",
            ],
          ]}
        />
      </Section>
      <Section
        title="Volumes"
        aside={total(
          sum(volumes.map((one) => one.UsageData.Size)),
          <Prune
            subject="anonymous volumes"
            what="volumes"
            warning="This deletes the data of all anonymous volumes that no container uses. Named volumes stay."
          />,
        )}
      >
        <Table
          rows={volumes.toSorted((a, b) => b.UsageData.Size - a.UsageData.Size)}
          id={(one) => one.Name}
          empty="No volumes."
          columns={[
            ["Volume", (one) => one.Name],
            ["Used by", (one) => used(one.UsageData.RefCount, held.volumes[one.Name])],
            ["Project", (one) => held.volumes[one.Name] || one.Labels?.[PROJECT], "wide"],
            ["Size", ({ UsageData: { Size } }) => (Size < 0 ? "–" : format.bytes(Size)), "number"],
            [
              "Actions",
              ({ Name: name, UsageData }) =>
                UsageData.RefCount === 0 &&
                !Object.hasOwn(held.volumes, name) && (
                  <Action
                    verb="Remove"
                    subject={name}
                    action={{ on: "removeVolume", name }}
                    warning="Its data is deleted and cannot be recovered."
                  />
                ),
              "actions",
            ],
          ]}
        />
      </Section>
      <Section
        title="Build cache"
        aside={total(
          sum(usage.BuildCache?.map((one) => one.Size) ?? []),
          <Prune subject="build cache" what="buildCache" warning="The next builds run all their steps again." />,
        )}
      />
    </>
  );
}

export function Storage(): VNode {
  const [version, setVersion] = useState(0);
  const loaded = useLoad(
    "df",
    () =>
      Promise.all([
        get<DiskUsage>("docker/system/df", { fields: ["LayersSize", "Images", "Volumes", "BuildCache.Size"] }),
        get<Holdings>("holdings"),
      ]),
    { version },
  );
  useAbortable((signal) => {
    let isDue = false;
    const query = {
      filters: JSON.stringify({ event: "create destroy pull tag untag delete import load prune".split(" ") }),
      fields: ["Action"],
    };
    const onEvents = (events: unknown[]): void => {
      if (events.length === 0 || isDue) return;
      isDue = true;
      void sleep(SETTLE_MS).then(() => ((isDue = false), setVersion((version) => version + 1)));
    };
    // The banner at the top reports a lost connection.
    persist(
      signal,
      (signal) => stream("docker/events", query, signal, onEvents),
      () => {},
    );
  }, []);
  return (
    <>
      <Heading title="Images and volumes">
        {isManager() && <span class="muted">On node {store.membership?.name}</span>}
      </Heading>
      <Await loaded={loaded}>{([usage, held]) => <Tables usage={usage} held={held} />}</Await>
      <Backups />
    </>
  );
}
