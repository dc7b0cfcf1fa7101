// The images that a project runs, compared with their registries.

import type { VNode } from "preact";

import { get } from "../data/api";
import { useLoad } from "../hooks";
import { Await, Section, Table } from "./basics";

interface Image {
  Service: string;
  Image: string;
  Status: string;
  Moved: boolean;
  NewerTags: string[];
  Error: string;
}

const BADGES: Record<string, string> = { current: "running", outdated: "pending", unknown: "failing" };
const SHOWN_TAGS = 5;

function details(image: Image): string {
  const tags = image.NewerTags.slice(0, SHOWN_TAGS).join(", ");
  return [image.Moved && "The tag has moved", tags && `Newer tags: ${tags}`, image.Error].filter(Boolean).join(". ");
}

/** Registries limit requests, so it does not poll. */
export function Outdated({ name }: { name: string }): VNode {
  const loaded = useLoad(name, () => get<Image[]>("outdated", { project: name }));
  return (
    <Section title="Image updates">
      <Await loaded={loaded}>
        {(rows) => (
          <Table
            rows={rows}
            id={(image) => `${image.Service}/${image.Image}`}
            empty="Nothing is deployed."
            columns={[
              ["Service", (image) => image.Service],
              ["Image", (image) => image.Image, "wide"],
              ["Status", (image) => <span class={`badge ${BADGES[image.Status] ?? "stopped"}`}>{image.Status}</span>],
              ["Details", details],
            ]}
          />
        )}
      </Await>
    </Section>
  );
}
